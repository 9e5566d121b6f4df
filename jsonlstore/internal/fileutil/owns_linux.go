package fileutil

import (
	"errors"

	"golang.org/x/sys/unix"
)

// Foreign reports whether the process is known to lack the rights of the owner of path. It asks the kernel, which
// allows O_NOATIME only with these rights, and so takes capabilities and user namespaces into account.
func Foreign(path string) bool {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NOATIME|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err == nil {
		_ = unix.Close(fd) // read only
	}
	return errors.Is(err, unix.EPERM)
}
