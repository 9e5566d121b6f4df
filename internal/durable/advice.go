package durable

import (
	"errors"
	"io/fs"
	"syscall"
)

// Advice returns what an operator should do about a failed read or write, as a clause that follows the error.
func Advice(err error) string {
	switch {
	case errors.Is(err, syscall.EROFS):
		return "the file system is read-only: find the cause in the kernel's log, repair it and mount it for writing"
	case errors.Is(err, syscall.EIO):
		return "the disk or its file system has failed: find the cause in the kernel's log, and repair or replace it"
	case errors.Is(err, syscall.EDQUOT):
		return "raise the disk quota, or free space within it"
	case errors.Is(err, syscall.ENOSPC):
		return "free space or inodes on that disk"
	case errors.Is(err, fs.ErrPermission):
		return "give the node's user permission to read and write the directory and its files"
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return "raise the limit of open files"
	case errors.Is(err, syscall.ENOMEM):
		return "give the node more memory"
	}
	return "check the disk and the files"
}
