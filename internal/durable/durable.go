// Package durable changes files so that a crash leaves either the old or the new content.
package durable

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// TempSuffix ends the name of a file while Replace writes it.
const TempSuffix = ".tmp"

// bufferBytes is the size of the writes to a file.
const bufferBytes = 64 << 10

// Create writes and syncs a file that only its owner can read. It syncs a large file in steps, so that
// other syncs on the disk do not wait long. After an error the file does not exist.
func Create(path string, write func(io.Writer) error) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(&vfs.SyncedWriter{To: file, Sync: file.Sync}, bufferBytes)
	if err = write(out); err == nil {
		err = errors.Join(out.Flush(), file.Sync())
	}
	if err = errors.Join(err, file.Close()); err != nil {
		_ = os.Remove(path) // the first error is the cause
	}
	return err
}

// Replace replaces or creates a file with what write produces.
func Replace(path string, write func(io.Writer) error) error {
	if err := Create(path+TempSuffix, write); err != nil {
		return err
	}
	return Rename(path+TempSuffix, path)
}

// ReplaceJSON replaces or creates a file with the indented JSON text of v.
func ReplaceJSON(path string, v any) error {
	return Replace(path, func(w io.Writer) error {
		out := json.NewEncoder(w)
		out.SetIndent("", "  ")
		return out.Encode(v)
	})
}

// Rename renames a file or directory, and syncs the directory of the new name.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return Sync(filepath.Dir(to))
}

// Sync syncs a file, or the names in a directory.
func Sync(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}

// MkdirAll creates a directory for its owner, with all missing parents, and syncs their names.
func MkdirAll(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if err := MkdirAll(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return Sync(parent)
}

// ReadJSON reads a file that ReplaceJSON has written. An editor may have saved it again.
func ReadJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(textinput.Unindent(text), v); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// AsideName returns a name beside path for data that is kept but no longer used. It has a reason and the time.
func AsideName(path, reason string) string {
	return filepath.Clean(path) + "." + reason + "-" + time.Now().UTC().Format("20060102T150405.000Z")
}
