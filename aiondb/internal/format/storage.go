package format

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
)

// The file Storage names the version and the backend of a data directory:
//
//	"AIONFMT1" | length of the text (8) | JSON text | CRC-32C (4)
const (
	storageMagic    = "AIONFMT1"
	storageHeader   = len(storageMagic) + 8
	maxStorageBytes = 64 << 10
)

// ErrBackend is wrapped by the error for a data directory with another storage backend than durable.
var ErrBackend = errors.New("the storage backend")

// ReadStorage returns the file Storage of a data directory whose logs this package can read.
func ReadStorage(dataDir string) ([]byte, error) {
	file, err := os.Open(filepath.Join(dataDir, Storage))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, maxStorageBytes))
	if err = cmp.Or(err, checkStorage(b)); err != nil {
		return nil, fmt.Errorf("%s: %w", file.Name(), err)
	}
	return b, nil
}

func checkStorage(b []byte) error {
	end := len(b) - ChecksumBytes
	if end < storageHeader || !bytes.HasPrefix(b, []byte(storageMagic)) {
		return fmt.Errorf("%w: the file does not begin with %q", ErrVersion, storageMagic)
	}
	var storage struct {
		Major   int    `json:"format_major"`
		Backend string `json:"backend"`
	}
	switch err := json.Unmarshal(b[storageHeader:end], &storage); {
	case err != nil || crc32.Checksum(b[:end], castagnoli) != binary.LittleEndian.Uint32(b[end:]):
		return fmt.Errorf("%w: the checksum is wrong", ErrDamaged)
	case storage.Major != 1:
		return fmt.Errorf("%w: storage format %d, want 1", ErrVersion, storage.Major)
	case storage.Backend != "durable":
		return fmt.Errorf("%w is %q: dump the data, and restore it with the backend durable", ErrBackend,
			storage.Backend)
	}
	return nil
}
