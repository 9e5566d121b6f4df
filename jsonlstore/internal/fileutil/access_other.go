//go:build !unix

package fileutil

import (
	"io/fs"
	"os"
)

func links(fs.FileInfo) uint64 { return 0 }

func userAndGroup(fs.FileInfo) (uid, gid int) { return os.Geteuid(), os.Getegid() }
