package files

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/durable"
)

// Exists reports whether there may be a file. Only a certain "no" is false.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, os.ErrNotExist)
}

// Remove removes a file durably, if it exists.
func Remove(path string) error {
	if err := os.Remove(path); errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(path))
}

// Rename moves a file or directory durably.
func Rename(from, to string) error {
	if err := durable.Rename(from, to); err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(from))
}

// List returns the paths in dir whose names have a prefix and a suffix, sorted. A missing directory is
// empty. Unlike filepath.Glob, it works for any name of dir.
func List(dir, prefix, suffix string) (paths []string, err error) {
	names, err := Names(dir, func(name string) bool {
		return strings.HasPrefix(name, prefix) && strings.HasSuffix(name, suffix)
	})
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, name := range names {
		paths = append(paths, filepath.Join(dir, name))
	}
	return paths, err
}

// Names returns the wanted names in dir, sorted. The others cost little, which matters in pg_wal: it may have tens of
// thousands of files, and a failover reads it often.
func Names(dir string, wanted func(name string) bool) ([]string, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	names = slices.DeleteFunc(names, func(name string) bool { return !wanted(name) })
	slices.Sort(names)
	return names, err
}

// Head returns the first size bytes of a file.
func Head(path string, size int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	head := make([]byte, size)
	if _, err := io.ReadFull(f, head); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return head, nil
}

// IsLink reports whether a path is a symbolic link.
func IsLink(path string) bool {
	_, err := os.Readlink(path)
	return err == nil
}

// ReadableByAll reports whether the mode of a file lets every user read it.
func ReadableByAll(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&0o004 != 0
}

// Equal reports whether two files can be read, and have the same contents.
func Equal(a, b string) bool {
	var sums [2]string
	for i, path := range []string{a, b} {
		f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
		if err != nil {
			return false
		}
		sum := sha256.New()
		if _, err = io.Copy(sum, f); errors.Join(err, f.Close()) != nil {
			return false
		}
		sums[i] = string(sum.Sum(nil))
	}
	return sums[0] == sums[1]
}

// OpenPolled opens a regular file that the node reads several times a second. It saves the four system calls with which
// os.Open tries to add a file to Go's poller.
func OpenPolled(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

// ReadPolled returns the first 8 kB of such a file, or "" after an error. It makes three system calls, and os.ReadFile
// ten.
func ReadPolled(path string) string {
	var buf [8 << 10]byte
	for {
		n := 0
		fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
		if err == nil {
			n, err = syscall.Read(fd, buf[:])
			_ = syscall.Close(fd)
		}
		if !errors.Is(err, syscall.EINTR) {
			return string(buf[:max(n, 0)])
		}
	}
}
