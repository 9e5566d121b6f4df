package fileutil

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const (
	aclAttribute = "system.posix_acl_access"
	// maxAttributeBytes is the kernel's limit for an extended attribute.
	maxAttributeBytes = 64 << 10
)

func noACL(err error) bool {
	return errors.Is(err, unix.ENODATA) || errors.Is(err, errors.ErrUnsupported)
}

func readACL(file ownedFile) (acl, error) {
	attr := make([]byte, maxAttributeBytes)
	n, err := unix.Fgetxattr(int(file.Fd()), aclAttribute, attr)
	if noACL(err) {
		return nil, nil
	} else if err != nil {
		return nil, &os.PathError{Op: "reading the ACL of", Path: file.Name(), Err: err}
	}
	return decodeACL(attr[:n])
}

// writeACL replaces the ACL of a file, and with it the permission bits. nil removes the ACL.
func writeACL(file ownedFile, l acl) error {
	attr, err := l.encode()
	if err != nil {
		return err
	}
	if l != nil {
		err = unix.Fsetxattr(int(file.Fd()), aclAttribute, attr, 0)
	} else if err = unix.Fremovexattr(int(file.Fd()), aclAttribute); noACL(err) {
		return nil
	}
	if err != nil {
		return &os.PathError{Op: "setting the ACL of", Path: file.Name(), Err: err}
	}
	return nil
}
