package logfile

import (
	"bytes"
	"errors"
	"io"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// RoomBytes is how many spaces are preallocated at a time. A batch that fits into
// them changes neither the length of the file nor its blocks, so its sync needs
// only one write to the disk. A larger value would write more bytes twice and delay
// the append that preallocates.
const RoomBytes = 1 << 20

// Blanks is the buffer for writing spaces.
var Blanks = bytes.Repeat([]byte{' '}, 64<<10)

// MakeRoom appends spaces to a file that ends at end, and returns its new length.
// They only make later syncs faster, so an error, such as a full disk, is ignored.
// They become durable with the sync of the batch before them. After a crash, zeros
// or nothing may be in their place.
func MakeRoom(file vfs.File, end int64, room int) (size int64) {
	for size = end; room > 0; {
		n, err := file.WriteAt(Blanks[:min(room, len(Blanks))], size)
		size += int64(n)
		room -= n
		if err != nil || n == 0 {
			break
		}
	}
	return size
}

// IsRoom reports whether text consists of spaces.
func IsRoom(text []byte) bool {
	return len(text) == 0 || text[0] == ' ' && bytes.Equal(text[1:], text[:len(text)-1])
}

// IsBlank reports whether the bytes [from, to) are spaces.
func IsBlank(r io.ReaderAt, from, to int64) (bool, error) {
	buf := make([]byte, min(fileutil.ReadChunk, to-from))
	for from < to {
		n, err := r.ReadAt(buf[:min(int64(len(buf)), to-from)], from)
		if err != nil && (n == 0 || !errors.Is(err, io.EOF)) {
			return false, err
		}
		if !IsRoom(buf[:n]) {
			return false, nil
		}
		from += int64(n)
	}
	return true, nil
}
