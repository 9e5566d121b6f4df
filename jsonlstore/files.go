package jsonlstore

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

func removeIfThere(fsys vfs.FS, name string) error {
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func createAnew(fsys vfs.FS, name string) (vfs.File, error) {
	if err := removeIfThere(fsys, name); err != nil {
		return nil, err
	}
	return fsys.Create(name, filePerm)
}

func writeAll(file vfs.File, text []byte) error {
	n, err := file.WriteAt(text, 0)
	if err == nil && n < len(text) {
		err = io.ErrShortWrite
	}
	return err
}

// copyRange writes the bytes [from, to) of src to dst.
func copyRange(dst io.Writer, src io.ReaderAt, from, to int64) error {
	buf := make([]byte, min(readChunk, to-from))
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

// replaceFile atomically gives path the bytes [from, to) of src, by way of temp, and syncs the directory.
func replaceFile(fsys vfs.FS, path, temp string, src io.ReaderAt, from, to int64) error {
	file, err := createAnew(fsys, temp)
	if err != nil {
		return err
	}
	if err = copyRange(io.NewOffsetWriter(file, 0), src, from, to); err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = fsys.Rename(temp, path)
	}
	if err != nil {
		return errors.Join(err, removeIfThere(fsys, temp))
	}
	return fsys.SyncDir(filepath.Dir(path))
}

// truncateFile shortens a file to size bytes, and syncs it if sync is true.
func truncateFile(fsys vfs.FS, path string, size int64, sync bool) error {
	file, err := fsys.OpenReadWrite(path)
	if err != nil {
		return err
	}
	if err = file.Truncate(size); err == nil && sync {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}
