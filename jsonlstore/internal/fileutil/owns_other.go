//go:build !linux

package fileutil

import "os"

// Foreign reports whether the process is known to lack the rights of the owner of path.
func Foreign(path string) bool {
	info, err := os.Stat(path)
	if err != nil || os.Geteuid() == 0 {
		return false
	}
	uid, _ := userAndGroup(info)
	return uid != os.Geteuid()
}
