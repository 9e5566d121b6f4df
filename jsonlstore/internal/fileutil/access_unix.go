//go:build unix

package fileutil

import (
	"io/fs"
	"os"
	"syscall"
)

func userAndGroup(info fs.FileInfo) (uid, gid int) {
	if stat, is := info.Sys().(*syscall.Stat_t); is {
		return int(stat.Uid), int(stat.Gid)
	}
	return os.Geteuid(), os.Getegid()
}
