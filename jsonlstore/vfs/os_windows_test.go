package vfs

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

func TestWindowsCodesOfAFullDisk(t *testing.T) {
	for code, want := range map[syscall.Errno]error{39: syscall.ENOSPC, 112: syscall.ENOSPC, 1295: syscall.EDQUOT} {
		cause := &os.PathError{Op: "write", Path: "file", Err: code}
		if err := withErrno(cause); !errors.Is(err, want) || !errors.Is(err, code) || err.Error() != cause.Error() {
			t.Errorf("code %d: %v is not %v", code, err, want)
		}
	}
}

func TestWindowsOnlyNTFSSyncsADirectory(t *testing.T) {
	for _, name := range []string{"FAT32", "exFAT", "ReFS"} {
		if err := checkFileSystem(name); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
