//go:build !unix

package fileutil

import (
	"io/fs"
	"os"
)

func userAndGroup(fs.FileInfo) (uid, gid int) { return os.Geteuid(), os.Getegid() }
