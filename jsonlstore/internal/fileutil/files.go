// Package fileutil has the file operations that the packages of the store share.
package fileutil

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// TempSuffix ends the name of a file that will replace another.
const TempSuffix = ".tmp"

// Perm is the permission of new files.
const Perm = 0o600

// ReadChunk is how many bytes are read at a time.
const ReadChunk = 256 << 10

// DiskFull reports whether err means that the disk or the user's quota is full.
func DiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// Linked reports whether an open file is known to have a name, in any directory.
func Linked(file vfs.File) bool {
	owned, is := file.(ownedFile)
	if !is {
		return false
	}
	info, err := owned.Stat()
	return err == nil && links(info) > 0
}

// RemoveIfThere removes a file unless it is missing.
func RemoveIfThere(fsys vfs.FS, name string) error {
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// CreateAnew creates a file in the place of any other.
func CreateAnew(fsys vfs.FS, name string) (vfs.File, error) {
	if err := RemoveIfThere(fsys, name); err != nil {
		return nil, err
	}
	return fsys.Create(name, Perm)
}

// WriteAll writes text at the start of a file.
func WriteAll(file vfs.File, text []byte) error {
	n, err := file.WriteAt(text, 0)
	if err == nil && n < len(text) {
		err = io.ErrShortWrite
	}
	return err
}

// CopyRange writes the bytes [from, to) of src to dst.
func CopyRange(dst io.Writer, src io.ReaderAt, from, to int64) error {
	buf := make([]byte, min(ReadChunk, to-from))
	for from < to {
		n, err := src.ReadAt(buf[:min(int64(len(buf)), to-from)], from)
		if n == 0 {
			if err == nil || errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
		w, err := dst.Write(buf[:n])
		if err == nil && w < n {
			err = io.ErrShortWrite
		}
		if err != nil {
			return err
		}
		from += int64(n)
	}
	return nil
}

// ReplaceFile atomically gives path the bytes [from, to) of src, by way of temp, and syncs the directory.
func ReplaceFile(fsys vfs.FS, path, temp string, src io.ReaderAt, from, to int64) error {
	file, err := CreateAnew(fsys, temp)
	if err != nil {
		return err
	}
	if err = CopyRange(io.NewOffsetWriter(file, 0), src, from, to); err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = fsys.Rename(temp, path)
	}
	if err != nil {
		return errors.Join(err, RemoveIfThere(fsys, temp))
	}
	return fsys.SyncDir(filepath.Dir(path))
}

// TruncateFile shortens a file to size bytes, and syncs it if sync is true.
func TruncateFile(fsys vfs.FS, path string, size int64, sync bool) error {
	file, err := fsys.OpenReadWrite(path)
	if err != nil {
		return err
	}
	if err = file.Truncate(size); err == nil && sync {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}
