package aiondb

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// checkEncryption applies the server's rule to a mirror, which has the same data while no server runs.
func (e environment) checkEncryption(dir string) error {
	if e.on("AIONDB_ALLOW_UNENCRYPTED_STORAGE") || encrypted(os.DirFS("/"), resolve(dir)) {
		return nil
	}
	return fmt.Errorf("%s is not on a dm-crypt device, which AionDB demands: choose another directory, or set "+
		"AIONDB_ALLOW_UNENCRYPTED_STORAGE=true", dir)
}

// resolve returns an absolute path without symbolic links, even if its end does not exist yet.
func resolve(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if real, err := filepath.EvalSymlinks(path); err == nil || path == filepath.Dir(path) {
		return real
	}
	return filepath.Join(resolve(filepath.Dir(path)), filepath.Base(path))
}

// within reports whether a clean path is dir or lies in it.
func within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

// encrypted reports whether Linux, seen through its root directory, has mounted path from a dm-crypt device.
func encrypted(root fs.FS, path string) bool {
	text := func(name string) string {
		b, _ := fs.ReadFile(root, name) // what cannot be read proves nothing
		return strings.TrimSpace(string(b))
	}
	var device, point string
	for line := range strings.Lines(text("proc/mounts")) {
		if f := strings.Fields(line); len(f) > 1 && within(path, f[1]) && len(f[1]) >= len(point) {
			device, point = f[0], f[1]
		}
	}
	mapped, _ := fs.Glob(root, "sys/block/dm-*") // the pattern is valid
	return slices.ContainsFunc(mapped, func(dm string) bool {
		return (device == "/dev/"+filepath.Base(dm) || device == "/dev/mapper/"+text(dm+"/dm/name")) &&
			strings.HasPrefix(text(dm+"/dm/uuid"), "CRYPT-")
	})
}
