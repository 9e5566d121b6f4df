//go:build unix

package fileutil

import (
	"io/fs"
	"os"
	"syscall"
)

func links(info fs.FileInfo) uint64 {
	if stat, is := info.Sys().(*syscall.Stat_t); is {
		return uint64(stat.Nlink) //nolint:unconvert // the type depends on the system
	}
	return 0
}

func userAndGroup(info fs.FileInfo) (uid, gid int) {
	if stat, is := info.Sys().(*syscall.Stat_t); is {
		return int(stat.Uid), int(stat.Gid)
	}
	return os.Geteuid(), os.Getegid()
}
