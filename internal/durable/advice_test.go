package durable

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"
	"testing"
)

func TestAdviceFitsTheError(t *testing.T) {
	for cause, want := range map[error]string{
		syscall.EROFS: "mount it for writing", syscall.EIO: "repair or replace", syscall.ENOSPC: "free space",
		syscall.EDQUOT: "quota", syscall.EACCES: "permission", syscall.EPERM: "permission", syscall.EMFILE: "open files",
		errors.New("other"): "check the disk",
	} {
		got := Advice(&fs.PathError{Op: "write", Path: "file", Err: cause})
		full := errors.Is(cause, syscall.ENOSPC) || errors.Is(cause, syscall.EDQUOT)
		if !strings.Contains(got, want) || strings.Contains(got, "free") != full {
			t.Errorf("%v: %q, want %q", cause, got, want)
		}
	}
}
