// Package inventory lists the files of a backup with their lengths and checksums, and checks a copy against that list.
//
// A server takes a log that was cut for one that a crash has ended, so only such a list shows the loss. It is stored in
// the directory of each log: one copy shows that the other is missing, and both move with the database.
package inventory

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/durable"
)

const (
	// Origin is the file with the Fingerprint that a directory had when a cluster wrote it.
	Origin = "wal/aiondb-ha.origin"
	// Pattern matches all files that Write adds to a directory.
	Pattern = "*wal/aiondb-ha.*"

	listFormat = 1
)

var listNames = []string{"wal/aiondb-ha.files", "catalog_wal/aiondb-ha.files"}

type content struct {
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

type list struct {
	Format int                `json:"format"`
	Files  map[string]content `json:"files"`
	// SHA256 is that of the compact JSON of the list with "" in its place.
	SHA256 string `json:"sha256"`
}

func (l list) encode() []byte {
	l.SHA256 = ""
	text, _ := json.Marshal(l) // strings and integers cannot fail
	l.SHA256 = fmt.Sprintf("%x", sha256.Sum256(text))
	text, _ = json.MarshalIndent(l, "", "  ")
	return append(text, '\n')
}

// parseList returns a list, or the end of a sentence about its file.
func parseList(text []byte) (l list, fault string) {
	err := json.Unmarshal(text, &l)
	outside := slices.ContainsFunc(slices.Collect(maps.Keys(l.Files)), func(s string) bool { return !filepath.IsLocal(s) })
	switch {
	case l.Format > listFormat:
		return l, "is changed, or needs a later aiondb-ha"
	case err != nil || outside || !bytes.Equal(l.encode(), text):
		return l, "is cut or changed"
	}
	return l, ""
}

// Has reports whether a cluster has written a directory, of which files may be missing.
func Has(dir string) bool { return exists(dir, Origin) || hasList(dir) }

func hasList(dir string) bool { return exists(dir, listNames[0]) || exists(dir, listNames[1]) }

func exists(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}

// segments returns the names of the segments of some logs, in their order.
func segments(dir string, logs ...format.Log) (names []string, err error) {
	for _, l := range logs {
		numbers, err := l.Segments(dir)
		if err != nil {
			return nil, err
		}
		for _, n := range numbers {
			names = append(names, l.Segment(n))
		}
	}
	return names, nil
}

// Fingerprint returns a hash of the names and lengths of all segments. It changes whenever a server writes.
func Fingerprint(dir string) (string, error) {
	sum := sha256.New()
	names, err := segments(dir, format.Rows, format.Catalog)
	for _, name := range names {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			return "", err
		}
		fmt.Fprintln(sum, name, info.Size())
	}
	return hex.EncodeToString(sum.Sum(nil)[:16]), err
}

// files returns the names that belong in the list of a directory.
func files(dir string) ([]string, error) {
	names, err := segments(dir, format.Rows, format.Catalog)
	if exists(dir, format.Snapshot) {
		names = append(names, format.Snapshot)
	}
	return append(names, format.Storage, Origin), err
}

// Bytes returns about how much Write and Check read.
func Bytes(dir string) (total int64) {
	names, _ := files(dir) // they report the error
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
			total += info.Size()
		}
	}
	return total
}

func measure(path string, watch io.Writer) (content, error) {
	file, err := os.Open(path)
	if err != nil {
		return content{}, err
	}
	defer file.Close()
	sum := sha256.New()
	n, err := io.Copy(io.MultiWriter(sum, watch), file)
	return content{n, hex.EncodeToString(sum.Sum(nil))}, err
}

// Write adds Origin and the list to a complete directory, durably. It writes what it reads to watch.
func Write(dir string, watch io.Writer) error {
	store := func(name string, text []byte) error {
		return durable.Replace(filepath.Join(dir, name), func(w io.Writer) error {
			_, err := w.Write(text)
			return err
		})
	}
	fingerprint, err := Fingerprint(dir)
	names, unlisted := files(dir)
	if err = errors.Join(err, unlisted, store(Origin, []byte(fingerprint))); err != nil {
		return err
	}
	l := list{Format: listFormat, Files: map[string]content{}}
	for _, name := range names {
		if l.Files[name], err = measure(filepath.Join(dir, name), watch); err != nil {
			return err
		}
	}
	return errors.Join(store(listNames[0], l.encode()), store(listNames[1], l.encode()))
}

// readList returns the list of a directory if both copies are whole and equal.
func readList(dir string) (l list, err error) {
	for _, name := range listNames {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			return l, mismatch(dir, name, "is missing")
		} else if err != nil {
			return l, err
		}
		next, fault := parseList(text)
		if fault == "" && l.SHA256 != "" && l.SHA256 != next.SHA256 {
			fault = "is from another backup than " + listNames[0]
		}
		if l = next; fault != "" {
			return l, mismatch(dir, name, fault)
		}
	}
	return l, nil
}
