package survey

import (
	"errors"
	"io"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// frozenFile shows a file as it was when it was opened, even if a node appends to
// it. It keeps a copy of the unwritten end in memory.
type frozenFile struct {
	file vfs.File
	from int64  // end of the written bytes
	tail []byte // the bytes after from: spaces or zeros
	size int64
}

// maxFrozen is the maximum length of frozenFile.tail.
const maxFrozen = 4 << 20

// freeze searches backwards for the end of the written bytes.
func (f *frozenFile) freeze() error {
	for step := int64(4 << 10); f.from > 0 && f.size-f.from < maxFrozen; step = min(2*step, fileutil.ReadChunk) {
		n := min(step, f.from)
		buf := make([]byte, n, n+int64(len(f.tail)))
		k, err := f.file.ReadAt(buf, f.from-n)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if int64(k) < n { // truncated meanwhile
			return ErrMoved
		}
		written := len(logfile.TrimUnwritten(buf))
		f.tail = append(buf[written:], f.tail...)
		f.from -= n - int64(written)
		if written > 0 {
			break
		}
	}
	return nil
}

// ReadAt implements io.ReaderAt.
func (f frozenFile) ReadAt(p []byte, at int64) (n int, err error) {
	if at < f.from {
		n, err = f.file.ReadAt(p[:min(int64(len(p)), f.from-at)], at)
		if err != nil || n == len(p) {
			return n, err
		}
		at += int64(n)
	}
	if at < f.size {
		n += copy(p[n:], f.tail[at-f.from:])
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
