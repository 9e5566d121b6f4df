package wal

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// listingHead and listingTail enclose the query by which pg_rewind lists the files of the primary.
	listingHead, listingTail = "WITH RECURSIVE files (path, filename, size, isdir) AS", "= files.filename\n\x00"
)

// Common names the WAL files that both this node and the primary have, and that end before their WAL differs.
//
// pg_rewind would copy them again, which is most of its work: wal_keep_size of WAL for a few changed pages. So it
// gets a list of the primary's files without them. It then removes them here, and restore puts them back.
type Common struct {
	dir   string
	names []string
}

// HoldCommon links the common files of the data in dir into links. theirs are the files in the primary's
// pg_wal. A file that cannot be linked, as from another file system, is left to pg_rewind.
func HoldCommon(dir, links string, theirs []string, diverges protocol.LSN) Common {
	c := Common{dir: links}
	w, err := Open(dir)
	if err != nil || os.RemoveAll(c.dir) != nil || os.Mkdir(c.dir, 0o700) != nil {
		return c
	}
	for _, name := range theirs {
		segment, own := strings.TrimSuffix(name, PartialSuffix), filepath.Join(w.Path, name)
		if !segmentName.MatchString(segment) || segment[8:] >= w.segmentFile(diverges) {
			continue
		}
		info, err := os.Lstat(own)
		whole := err == nil && info.Mode().IsRegular() && uint64(info.Size()) == w.SegmentSize //nolint:gosec // a size
		if whole && os.Link(own, filepath.Join(c.dir, name)) == nil {
			c.names = append(c.names, name)
		}
	}
	return c
}

// Hide leaves the files out of pg_rewind's list. It returns any other query as it is, so a pg_rewind that asks in
// another way copies all files.
func (c Common) Hide(query []byte) []byte {
	if !bytes.HasPrefix(query, []byte(listingHead)) || !bytes.HasSuffix(query, []byte(listingTail)) {
		return query
	}
	return fmt.Appendf(slices.Clone(query[:len(query)-1]), "WHERE path <> 'pg_wal/' OR filename <> ALL ('{%s}')\x00",
		strings.Join(c.names, ","))
}

// Restore puts the files back into the data in dir, and removes their links.
func (c Common) Restore(dir string) error {
	for _, name := range c.names {
		err := os.Link(filepath.Join(c.dir, name), filepath.Join(dir, "pg_wal", name))
		if err != nil && !errors.Is(err, os.ErrExist) {
			return fmt.Errorf("put a WAL file back after the rewind: %w", err)
		}
	}
	return os.RemoveAll(c.dir)
}
