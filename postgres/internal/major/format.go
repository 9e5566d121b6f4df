package major

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

var (
	// tableFormat has the fields of pg_controldata that say how a server reads the files of tables. A replica gets the
	// source's pg_control for its own files.
	tableFormat = []string{"Data page checksum version", "Maximum data alignment", "Database block size",
		"Blocks per segment of large relation", "Maximum length of identifiers", "Maximum columns in an index",
		"Maximum size of a TOAST chunk", "Size of a large-object chunk", "Date/time type storage",
		"Default char data signedness", "WAL block size", "Bytes per WAL segment"}
	// buildFormat has those in which two builds of the new version can differ besides, such as a beta and its release.
	buildFormat = []string{"pg_control version number", "Catalog version number", "Float8 argument passing"}
)

// controls returns the fields of pg_control in the old and the new data.
func (b *bench) controls(ctx context.Context) (old, next map[string]string, err error) {
	if old, err = b.home.Control(ctx, b.home.Data()); err != nil {
		return nil, nil, err
	}
	upgraded := &process.Home{}
	upgraded.Installed.Store(&b.in)
	next, err = upgraded.Control(ctx, b.dir)
	return old, next, err
}

// formatOf returns what all nodes must agree in.
func formatOf(old, next map[string]string) map[string]string {
	format := map[string]string{}
	for _, name := range tableFormat {
		format[name] = old[name]
	}
	for _, name := range buildFormat {
		format[name] = next[name]
	}
	return format
}

// checkFormat returns errStale if the new data would misread the tables of the old.
func checkFormat(old, next map[string]string) error {
	for _, name := range tableFormat {
		if old[name] != "" && next[name] != "" && old[name] != next[name] {
			return fmt.Errorf("%w: %q is %s here, and %s on the primary", errStale, name, old[name], next[name])
		}
	}
	return nil
}

// usedSize returns the size of a relation's file without the empty pages at its end. A primary adds those without WAL,
// so a replica may lack them.
func usedSize(file io.ReaderAt, size, pageSize int64) (int64, error) {
	const lowerAt, headerSize = 12, 24 // of PageHeaderData, which begins with the LSN
	var header [headerSize]byte
	for ; size > 0 && size%pageSize == 0; size -= pageSize {
		if _, err := file.ReadAt(header[:], size-pageSize); err != nil {
			return 0, err
		}
		if binary.NativeEndian.Uint64(header[:]) != 0 || binary.NativeEndian.Uint16(header[lowerAt:]) > headerSize {
			break
		}
	}
	return size, nil
}
