package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
)

// inStateDir lets the first argument of a command be whatever findLog accepts.
func inStateDir(s setup) setup {
	return func(fs *pflag.FlagSet) runner {
		run := s(fs)
		return func(a *app, in *input) (err error) {
			if in.args[0], err = findLog(a.path(in.args[0])); err != nil {
				return err
			}
			return run(a, in)
		}
	}
}

// findLog returns the state directory for itself, for one of its two files, or for the data
// directory above it. It returns any other path unchanged, and the store explains what is wrong.
func findLog(path string) (string, error) {
	for _, name := range []string{jsonlstore.LogFile, jsonlstore.StateFile} {
		if _, err := os.Stat(filepath.Join(path, name)); err == nil {
			return path, nil
		}
		if info, err := os.Stat(path); err == nil && !info.IsDir() && info.Name() == name {
			return filepath.Dir(path), nil
		}
	}
	var found []string
	for _, parent := range []string{filepath.Join(path, "ha"), path} {
		entries, _ := os.ReadDir(parent)
		for _, entry := range entries {
			if id, is := strings.CutPrefix(entry.Name(), "node-"); is && strings.Trim(id, "0123456789") == "" {
				found = append(found, filepath.Join(parent, entry.Name()))
			}
		}
	}
	switch len(found) {
	case 0:
		return path, nil
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("%s has several nodes: name one of %s", term.Safe(path), term.Safe(strings.Join(found, ", ")))
}
