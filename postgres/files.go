package postgres

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/durable"
)

// exists reports whether there may be a file. Only a certain "no" is false.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, os.ErrNotExist)
}

// removeFile removes a file durably, if it exists.
func removeFile(path string) error {
	if err := os.Remove(path); errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(path))
}

// rename moves a file or directory durably.
func rename(from, to string) error {
	if err := durable.Rename(from, to); err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(from))
}

// list returns the paths in dir whose names have a prefix and a suffix, sorted. A missing directory is
// empty. Unlike filepath.Glob, it works for any name of dir.
func list(dir, prefix, suffix string) (paths []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) && strings.HasSuffix(e.Name(), suffix) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths, err
}

// load reads a JSON file of the node. If there is none, value stays as it is.
func (s *server) load(name string, value any) error {
	text, err := os.ReadFile(s.path(name))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, value)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", s.path(name), err)
	}
	return nil
}

// save replaces a JSON file of the node durably, unless it has that value.
func (s *server) save(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if saved, err := os.ReadFile(s.path(name)); err == nil && bytes.Equal(saved, text) {
		return nil
	}
	return s.account.writeFile(s.path(name), text)
}
