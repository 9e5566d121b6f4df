package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"
)

// createFile opens a handle that lets others rename and remove the file, which os.OpenFile does not. A reader must
// not be in the way of a running store.
func createFile(name string, access, disposition, flags uint32) (windows.Handle, error) {
	path, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return windows.InvalidHandle, err
	}
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	return windows.CreateFile(path, access, share, nil, disposition, flags, 0)
}

// openRemovable supports O_RDONLY, O_RDWR, and O_CREATE with O_EXCL. A new file inherits the ACL of its directory.
func openRemovable(name string, flag int, _ fs.FileMode) (*os.File, error) {
	var access, disposition, flags uint32 = windows.GENERIC_READ, windows.OPEN_EXISTING, windows.FILE_ATTRIBUTE_NORMAL
	if flag&os.O_RDWR != 0 {
		access |= windows.GENERIC_WRITE
	}
	if flag&os.O_CREATE != 0 {
		disposition = windows.CREATE_NEW
		flags |= windows.FILE_FLAG_OPEN_REPARSE_POINT // as O_EXCL, do not follow a symbolic link
	}
	h, err := createFile(name, access, disposition, flags)
	if err != nil {
		return nil, withErrno(&os.PathError{Op: "open", Path: name, Err: err})
	}
	return os.NewFile(uintptr(h), name), nil
}

// openDirToSync opens a directory for FlushFileBuffers. That call needs the right to add files or the right to add
// directories, and in the root of a drive users have only the second.
func openDirToSync(name string) (*os.File, error) {
	const addFile, addDirectory = windows.FILE_WRITE_DATA, windows.FILE_APPEND_DATA
	h, err := createFile(name, addFile, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS)
	if errors.Is(err, fs.ErrPermission) {
		h, err = createFile(name, addDirectory, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS)
	}
	if err != nil {
		return nil, withErrno(&os.PathError{Op: "open", Path: name, Err: err})
	}
	var system [windows.MAX_PATH + 1]uint16
	if err = windows.GetVolumeInformationByHandle(h, nil, 0, nil, nil, nil, &system[0], uint32(len(system))); err == nil {
		err = checkFileSystem(windows.UTF16ToString(system[:]))
	}
	if err != nil {
		return nil, errors.Join(&os.PathError{Op: "sync", Path: name, Err: err}, windows.CloseHandle(h))
	}
	return os.NewFile(uintptr(h), name), nil
}

// checkFileSystem rejects the file systems that report success for the flush of a directory and do nothing. According
// to [MS-FSA], "Server Requests Flushing Cached Data", those are all but NTFS.
func checkFileSystem(name string) error {
	if name == "NTFS" {
		return nil
	}
	return fmt.Errorf("%w: %s cannot sync a directory, so a power failure could lose files: use NTFS",
		errors.ErrUnsupported, name)
}

// renameInfo is FILE_RENAME_INFO.
type renameInfo struct {
	flags     uint32
	_         windows.Handle // RootDirectory
	nameBytes uint32
	name      [windows.MAX_LONG_PATH]uint16
}

// rename replaces even a target that is open, where Windows has POSIX semantics. os.Rename never does.
func rename(oldName, newName string) error {
	// With write-through, NTFS flushes the rename before it returns.
	h, err := createFile(oldName, windows.DELETE|windows.SYNCHRONIZE, windows.OPEN_EXISTING,
		windows.FILE_FLAG_WRITE_THROUGH|windows.FILE_FLAG_BACKUP_SEMANTICS|windows.FILE_FLAG_OPEN_REPARSE_POINT)
	if err == nil {
		err = setName(h, newName, windows.FileRenameInfoEx, windows.FILE_RENAME_POSIX_SEMANTICS)
		if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, windows.ERROR_INVALID_PARAMETER) ||
			errors.Is(err, windows.ERROR_INVALID_FUNCTION) {
			err = setName(h, newName, windows.FileRenameInfo, 0)
		}
		_ = windows.CloseHandle(h) // an error would claim that the file has its old name
	}
	if err != nil {
		return withErrno(&os.LinkError{Op: "rename", Old: oldName, New: newName, Err: err})
	}
	return nil
}

//nolint:gosec // the lengths are bounded by renameInfo, which outlives the call
func setName(h windows.Handle, name string, class, flags uint32) error {
	name, err := filepath.Abs(name)
	if err != nil {
		return err
	}
	path, err := windows.UTF16FromString(name) // ends with a zero
	if err != nil {
		return err
	}
	info := &renameInfo{flags: flags | windows.FILE_RENAME_REPLACE_IF_EXISTS, nameBytes: uint32(2 * (len(path) - 1))}
	if copy(info.name[:], path) < len(path) {
		return windows.ERROR_FILENAME_EXCED_RANGE
	}
	return windows.SetFileInformationByHandle(h, class, (*byte)(unsafe.Pointer(info)), uint32(unsafe.Sizeof(*info)))
}
