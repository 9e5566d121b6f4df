package logfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// An index file makes it unnecessary to read a sealed part when the store is
// opened. It contains no other data than the part, so it is rebuilt if it is
// damaged.
//
//	 0  "rlindex1"
//	 8  first     index of the first entry
//	16  count     number of entries
//	24  bytes     length of the part up to the end of the last entry
//	32  MaxTerm   highest term of all entries
//	40  mark      index of the last entry with a commit index, and that
//	48            commit index; 0, 0: none
//	56  width     of each offset below: 4, or 8 if bytes does not fit in 4
//	60  CRC-32C of the offsets
//	64  CRC-32C of everything above
//	68  offset of each entry: count times width bytes
//
// All numbers are little endian.
const (
	IndexMagic   = "rlindex1"
	indexHeadLen = 68
)

// ErrBadIndex is wrapped by all errors about the content of an index file.
var ErrBadIndex = errors.New("the index file is damaged")

func (h *Head) width() int {
	if h.Bytes > 1<<32-1 {
		return 8
	}
	return 4
}

func EncodeIndex(x *Index) []byte {
	width := x.width()
	b := make([]byte, indexHeadLen, indexHeadLen+x.Count*width)
	for n := range x.Count {
		if width == 4 {
			b = binary.LittleEndian.AppendUint32(b, uint32(x.Starts.At(n)))
		} else {
			b = binary.LittleEndian.AppendUint64(b, uint64(x.Starts.At(n)))
		}
	}
	head := append(b[:0], IndexMagic...)
	for _, v := range []uint64{x.First, uint64(x.Count), uint64(x.Bytes), x.MaxTerm, x.Mark.Index, x.Mark.Commit} {
		head = binary.LittleEndian.AppendUint64(head, v)
	}
	head = binary.LittleEndian.AppendUint32(head, uint32(width))
	head = binary.LittleEndian.AppendUint32(head, crc32.Checksum(b[indexHeadLen:], codec.Castagnoli))
	binary.LittleEndian.AppendUint32(head, crc32.Checksum(head, codec.Castagnoli))
	return b
}

// decodeHead decodes the head of an index file with a length of size. sum is the
// checksum of the offsets.
func decodeHead(text []byte, size int64) (h Head, sum uint32, err error) {
	if len(text) < indexHeadLen || string(text[:len(IndexMagic)]) != IndexMagic {
		return h, 0, fmt.Errorf("%w: wrong magic", ErrBadIndex)
	}
	le := binary.LittleEndian
	if crc32.Checksum(text[:64], codec.Castagnoli) != le.Uint32(text[64:]) {
		return h, 0, fmt.Errorf("%w: wrong checksum of the head", ErrBadIndex)
	}
	count, bytes := le.Uint64(text[16:]), le.Uint64(text[24:])
	h = Head{
		First: le.Uint64(text[8:]), Count: int(count), Bytes: int64(bytes), MaxTerm: le.Uint64(text[32:]),
		Mark: CommitMark{Index: le.Uint64(text[40:]), Commit: le.Uint64(text[48:])},
	}
	// Check the values despite the checksum, so that the arithmetic cannot
	// overflow.
	switch {
	case count == 0 || bytes > 1<<62 || count > bytes || h.First == 0 || h.First > logstore.MaxIndex ||
		count-1 > logstore.MaxIndex-h.First,
		le.Uint32(text[56:]) != uint32(h.width()),
		h.Mark.Index != 0 && (h.Mark.Index < h.First || h.Mark.Index > h.Last()),
		h.Mark.Commit > h.Mark.Index,
		size < indexHeadLen || uint64(size-indexHeadLen)/uint64(h.width()) != count ||
			(size-indexHeadLen)%int64(h.width()) != 0:
		return Head{}, 0, fmt.Errorf("%w: inconsistent head", ErrBadIndex)
	}
	return h, le.Uint32(text[60:]), nil
}

// decodeStarts decodes the offsets, which follow the head.
func decodeStarts(h Head, body []byte, sum uint32) (*Index, error) {
	if len(body) != h.Count*h.width() || crc32.Checksum(body, codec.Castagnoli) != sum {
		return nil, fmt.Errorf("%w: wrong checksum", ErrBadIndex)
	}
	x := &Index{Head: h, Starts: NewStarts(h.Count, h.Bytes)}
	prev := int64(-1)
	for n := 0; n < len(body); n += h.width() {
		var at int64
		if h.width() == 4 {
			at = int64(binary.LittleEndian.Uint32(body[n:]))
		} else {
			at = int64(binary.LittleEndian.Uint64(body[n:]))
		}
		if at <= prev || at >= h.Bytes {
			return nil, fmt.Errorf("%w: the offsets are not ascending", ErrBadIndex)
		}
		x.Starts.Add(at)
		prev = at
	}
	return x, nil
}

// LoadHead reads the head of the index file of the part that starts with first. The
// error wraps ErrBadIndex, fs.ErrNotExist, or another error of the file system.
func LoadHead(fsys vfs.FS, dir string, first uint64) (Head, error) {
	file, h, _, err := openIndex(fsys, dir, first)
	if err != nil {
		return h, err
	}
	return h, file.Close()
}

// LoadIndex reads the whole index file. It returns the same errors as LoadHead.
func LoadIndex(fsys vfs.FS, dir string, first uint64) (*Index, error) {
	file, h, sum, err := openIndex(fsys, dir, first)
	if err != nil {
		return nil, err
	}
	defer file.Close() // read only
	body := make([]byte, h.Count*h.width())
	if n, err := file.ReadAt(body, indexHeadLen); n < len(body) {
		return nil, fmt.Errorf("reading %s: %w", IndexPath(dir, first), err)
	}
	return decodeStarts(h, body, sum)
}

func openIndex(fsys vfs.FS, dir string, first uint64) (vfs.File, Head, uint32, error) {
	path := IndexPath(dir, first)
	file, err := fsys.Open(path)
	if err != nil {
		return nil, Head{}, 0, fmt.Errorf("opening %s: %w", path, err)
	}
	fail := func(err error) (vfs.File, Head, uint32, error) {
		return nil, Head{}, 0, errors.Join(fmt.Errorf("reading %s: %w", path, err), file.Close())
	}
	size, err := file.Size()
	if err != nil {
		return fail(err)
	}
	var text [indexHeadLen]byte
	if n, err := file.ReadAt(text[:], 0); n < len(text) && !errors.Is(err, io.EOF) {
		return fail(err)
	} else if n < len(text) {
		return fail(fmt.Errorf("%w: it is too short", ErrBadIndex))
	}
	h, sum, err := decodeHead(text[:], size)
	if err != nil {
		return fail(err)
	}
	if h.First != first {
		return fail(fmt.Errorf("%w: it belongs to another part", ErrBadIndex))
	}
	return file, h, sum, nil
}

// WriteIndex writes and syncs the index file of a part, and replaces an existing
// one. Call SyncDir afterwards to make its name durable. made is true if the file
// was written; then an error means that the sync failed.
func WriteIndex(fsys vfs.FS, dir string, x *Index) (made bool, err error) {
	path := IndexPath(dir, x.First)
	file, err := fileutil.CreateAnew(fsys, path)
	if err != nil {
		return false, err
	}
	if err := fileutil.WriteAll(file, EncodeIndex(x)); err != nil {
		return false, errors.Join(err, file.Close(), fileutil.RemoveIfThere(fsys, path))
	}
	return true, errors.Join(file.Sync(), file.Close())
}

// Unusable reports whether err means that an index file must be rebuilt.
func Unusable(err error) bool { return errors.Is(err, ErrBadIndex) || errors.Is(err, fs.ErrNotExist) }
