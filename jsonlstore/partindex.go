package jsonlstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"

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
//	32  maxTerm   highest term of all entries
//	40  mark      index of the last entry with a commit index, and that
//	48            commit index; 0, 0: none
//	56  width     of each offset below: 4, or 8 if bytes does not fit in 4
//	60  CRC-32C of the offsets
//	64  CRC-32C of everything above
//	68  offset of each entry: count times width bytes
//
// All numbers are little endian.
const (
	indexMagic   = "rlindex1"
	indexHeadLen = 68
)

// errBadIndex is wrapped by all errors about the content of an index file.
var errBadIndex = errors.New("the index file is damaged")

func (h *partHead) width() int {
	if h.bytes > 1<<32-1 {
		return 8
	}
	return 4
}

func encodeIndex(x *partIndex) []byte {
	width := x.width()
	b := make([]byte, indexHeadLen, indexHeadLen+x.count*width)
	for n := range x.count {
		if width == 4 {
			b = binary.LittleEndian.AppendUint32(b, uint32(x.starts.at(n)))
		} else {
			b = binary.LittleEndian.AppendUint64(b, uint64(x.starts.at(n)))
		}
	}
	head := append(b[:0], indexMagic...)
	for _, v := range []uint64{x.first, uint64(x.count), uint64(x.bytes), x.maxTerm, x.mark.index, x.mark.commit} {
		head = binary.LittleEndian.AppendUint64(head, v)
	}
	head = binary.LittleEndian.AppendUint32(head, uint32(width))
	head = binary.LittleEndian.AppendUint32(head, crc32.Checksum(b[indexHeadLen:], castagnoli))
	binary.LittleEndian.AppendUint32(head, crc32.Checksum(head, castagnoli))
	return b
}

// decodeHead decodes the head of an index file with a length of size. sum is the
// checksum of the offsets.
func decodeHead(text []byte, size int64) (h partHead, sum uint32, err error) {
	if len(text) < indexHeadLen || string(text[:len(indexMagic)]) != indexMagic {
		return h, 0, fmt.Errorf("%w: wrong magic", errBadIndex)
	}
	le := binary.LittleEndian
	if crc32.Checksum(text[:64], castagnoli) != le.Uint32(text[64:]) {
		return h, 0, fmt.Errorf("%w: wrong checksum of the head", errBadIndex)
	}
	count, bytes := le.Uint64(text[16:]), le.Uint64(text[24:])
	h = partHead{
		first: le.Uint64(text[8:]), count: int(count), bytes: int64(bytes), maxTerm: le.Uint64(text[32:]),
		mark: commitMark{index: le.Uint64(text[40:]), commit: le.Uint64(text[48:])},
	}
	// Check the values despite the checksum, so that the arithmetic cannot
	// overflow.
	switch {
	case count == 0 || bytes > 1<<62 || count > bytes || h.first == 0 || h.first > logstore.MaxIndex ||
		count-1 > logstore.MaxIndex-h.first,
		le.Uint32(text[56:]) != uint32(h.width()),
		h.mark.index != 0 && (h.mark.index < h.first || h.mark.index > h.last()),
		h.mark.commit > h.mark.index,
		size < indexHeadLen || uint64(size-indexHeadLen)/uint64(h.width()) != count ||
			(size-indexHeadLen)%int64(h.width()) != 0:
		return partHead{}, 0, fmt.Errorf("%w: inconsistent head", errBadIndex)
	}
	return h, le.Uint32(text[60:]), nil
}

// decodeStarts decodes the offsets, which follow the head.
func decodeStarts(h partHead, body []byte, sum uint32) (*partIndex, error) {
	if len(body) != h.count*h.width() || crc32.Checksum(body, castagnoli) != sum {
		return nil, fmt.Errorf("%w: wrong checksum", errBadIndex)
	}
	x := &partIndex{partHead: h, starts: newStarts(h.count, h.bytes)}
	prev := int64(-1)
	for n := 0; n < len(body); n += h.width() {
		var at int64
		if h.width() == 4 {
			at = int64(binary.LittleEndian.Uint32(body[n:]))
		} else {
			at = int64(binary.LittleEndian.Uint64(body[n:]))
		}
		if at <= prev || at >= h.bytes {
			return nil, fmt.Errorf("%w: the offsets are not ascending", errBadIndex)
		}
		x.starts.add(at)
		prev = at
	}
	return x, nil
}

// loadHead reads the head of the index file of the part that starts with first. The
// error wraps errBadIndex, fs.ErrNotExist, or another error of the file system.
func loadHead(fsys vfs.FS, dir string, first uint64) (partHead, error) {
	file, h, _, err := openIndex(fsys, dir, first)
	if err != nil {
		return h, err
	}
	return h, file.Close()
}

// loadIndex reads the whole index file. It returns the same errors as loadHead.
func loadIndex(fsys vfs.FS, dir string, first uint64) (*partIndex, error) {
	file, h, sum, err := openIndex(fsys, dir, first)
	if err != nil {
		return nil, err
	}
	defer file.Close() // read only
	body := make([]byte, h.count*h.width())
	if n, err := file.ReadAt(body, indexHeadLen); n < len(body) {
		return nil, fmt.Errorf("reading %s: %w", indexPath(dir, first), err)
	}
	return decodeStarts(h, body, sum)
}

func openIndex(fsys vfs.FS, dir string, first uint64) (vfs.File, partHead, uint32, error) {
	path := indexPath(dir, first)
	file, err := fsys.Open(path)
	if err != nil {
		return nil, partHead{}, 0, fmt.Errorf("opening %s: %w", path, err)
	}
	fail := func(err error) (vfs.File, partHead, uint32, error) {
		return nil, partHead{}, 0, errors.Join(fmt.Errorf("reading %s: %w", path, err), file.Close())
	}
	size, err := file.Size()
	if err != nil {
		return fail(err)
	}
	var text [indexHeadLen]byte
	if n, err := file.ReadAt(text[:], 0); n < len(text) && !errors.Is(err, io.EOF) {
		return fail(err)
	} else if n < len(text) {
		return fail(fmt.Errorf("%w: it is too short", errBadIndex))
	}
	h, sum, err := decodeHead(text[:], size)
	if err != nil {
		return fail(err)
	}
	if h.first != first {
		return fail(fmt.Errorf("%w: it belongs to another part", errBadIndex))
	}
	return file, h, sum, nil
}

// writeIndex writes and syncs the index file of a part, and replaces an existing
// one. Call SyncDir afterwards to make its name durable. made is true if the file
// was written; then an error means that the sync failed.
func writeIndex(fsys vfs.FS, dir string, x *partIndex) (made bool, err error) {
	path := indexPath(dir, x.first)
	file, err := createAnew(fsys, path)
	if err != nil {
		return false, err
	}
	if err := writeAll(file, encodeIndex(x)); err != nil {
		return false, errors.Join(err, file.Close(), removeIfThere(fsys, path))
	}
	return true, errors.Join(file.Sync(), file.Close())
}

// unusable reports whether err means that an index file must be rebuilt.
func unusable(err error) bool { return errors.Is(err, errBadIndex) || errors.Is(err, fs.ErrNotExist) }
