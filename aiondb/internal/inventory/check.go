package inventory

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// ErrMismatch is wrapped by the errors about a file that is not as the cluster wrote it.
var ErrMismatch = errors.New("the backup is incomplete or damaged")

func mismatch(dir, name, how string) error {
	return fmt.Errorf("%w: %s %s", ErrMismatch, filepath.Join(dir, name), how)
}

// Result says how much Check could prove.
type Result struct {
	// Listed means that the directory has a list. Without one, only the names and lengths of segments were compared.
	Listed bool
	// Used means that a standalone server has written to it. What that server has added or replaced was not compared.
	Used bool
}

// Check compares a directory with what a cluster has written there. It accepts a directory in which a server
// has run, as after a release. It writes what it reads to watch.
func Check(dir string, watch io.Writer) (r Result, err error) {
	if r.Listed = hasList(dir); !r.Listed {
		r.Used, err = checkOrigin(dir)
		return r, err
	}
	l, err := readList(dir)
	if err != nil {
		return r, err
	}
	present, err := files(dir)
	if err != nil {
		return r, err
	}
	listed := slices.Sorted(maps.Keys(l.Files))
	exempt := slices.Concat(serversOwn(dir, format.Rows, listed, present),
		serversOwn(dir, format.Catalog, listed, present))
	r.Used = len(exempt) > 0
	for _, name := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed, present)))) {
		if slices.Contains(exempt, name) {
			continue
		}
		if err := l.compare(dir, name, watch); err != nil {
			return r, err
		}
	}
	return r, nil
}

func (l list) compare(dir, name string, watch io.Writer) error {
	want, listed := l.Files[name]
	switch got, err := measure(filepath.Join(dir, name), watch); {
	case errors.Is(err, fs.ErrNotExist):
		return mismatch(dir, name, "is missing")
	case err != nil:
		return err
	case !listed:
		return mismatch(dir, name, "does not belong to it")
	case got.Bytes != want.Bytes:
		return mismatch(dir, name, fmt.Sprintf("has %d bytes instead of %d", got.Bytes, want.Bytes))
	case got != want:
		return mismatch(dir, name, "has a wrong checksum")
	}
	return nil
}

// serversOwn returns the files that a server may have changed, if one has continued a log. A cluster ends each log with
// an empty segment, into which no broken transfer puts a record with a right checksum.
func serversOwn(dir string, l format.Log, listed, present []string) []string {
	other := func(name string) bool { return !strings.HasPrefix(name, l.Dir()+"/wal_") }
	listed, present = slices.DeleteFunc(slices.Clone(listed), other), slices.DeleteFunc(slices.Clone(present), other)
	if len(listed) == 0 || len(present) == 0 {
		return nil
	}
	first := max(listed[len(listed)-1], present[0]) // a checkpoint removes the oldest segments
	if !hasRecord(filepath.Join(dir, first)) {
		return nil
	}
	own := slices.Concat(present[max(slices.Index(present, first), 0):], []string{format.Storage})
	if l == format.Rows {
		removed, _ := slices.BinarySearch(listed, present[0])
		own = slices.Concat(own, listed[:removed], []string{format.Snapshot})
	}
	return own
}

func hasRecord(segment string) bool {
	file, err := os.Open(segment)
	if err != nil {
		return false
	}
	defer file.Close()
	var records format.Scanner
	size, _ := file.Seek(0, io.SeekEnd) // 0 after an error
	records.Reset(file, format.HeaderBytes, size)
	r, _ := records.Next() // nil after an error
	return r != nil
}

// checkOrigin checks a directory without a list, and reports whether a server has written to it.
func checkOrigin(dir string) (used bool, err error) {
	// Each start of a server creates directories for its pages there.
	entries, _ := os.ReadDir(filepath.Join(dir, format.Rows.Dir()))
	started := slices.ContainsFunc(entries, holdsPages)
	origin, err := os.ReadFile(filepath.Join(dir, Origin))
	if errors.Is(err, fs.ErrNotExist) {
		if started || exists(dir, "security") { // its audit log survives a copy that leaves out empty directories
			return true, nil
		}
		return true, cmp.Or(checkEnd(dir, format.Rows), checkEnd(dir, format.Catalog))
	}
	now, unread := Fingerprint(dir)
	if err = cmp.Or(err, unread); err != nil || now == string(origin) {
		return false, err
	} else if started {
		return true, nil
	}
	return false, cmp.Or(checkEnd(dir, format.Rows), checkEnd(dir, format.Catalog),
		mismatch(dir, Origin, "does not match the names and lengths of the log segments"))
}

func holdsPages(e fs.DirEntry) bool { return e.IsDir() && strings.HasSuffix(e.Name(), "pages") }

// checkEnd fails for a log that does not end with an empty segment.
func checkEnd(dir string, l format.Log) error {
	numbers, err := l.Segments(dir)
	if err != nil || len(numbers) == 0 {
		return cmp.Or(err, mismatch(dir, l.Dir(), "has no log segment"))
	}
	last := numbers[len(numbers)-1]
	info, err := os.Stat(filepath.Join(dir, l.Segment(last)))
	if err != nil || info.Size() == format.HeaderBytes {
		return err
	}
	return mismatch(dir, l.Segment(last), "is cut, or "+l.Segment(last+1)+" is missing")
}
