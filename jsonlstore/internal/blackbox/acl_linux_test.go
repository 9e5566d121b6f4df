package blackbox

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
)

const accessACL, defaultACL = "system.posix_acl_access", "system.posix_acl_default"

// aclFor returns an ACL that gives perm to the owner and to user, and nothing to the group and the others.
func aclFor(user, perm uint32) []byte {
	const noID = 1<<32 - 1
	acl := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][3]uint32{{1, perm, noID}, {2, perm, user}, {4, 0, noID}, {16, perm, noID}, {32, 0, noID}} {
		acl = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(acl, e[0]|e[1]<<16), e[2])
	}
	return acl
}

// aclVolume is a volume on a file system that has ACLs.
func aclVolume(t *testing.T) string {
	t.Helper()
	dir := volume(t)
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=700,uid=60001,gid=60000"); err != nil {
		t.Skipf("cannot mount a tmpfs (root is required): %v", err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	must(t, appendAs(60001, dir))
	return dir
}

func TestNewFilesKeepTheACL(t *testing.T) {
	for _, inherited := range []bool{false, true} {
		dir := aclVolume(t)
		names, err := filepath.Glob(filepath.Join(dir, "*"))
		must(t, err, unix.Setxattr(dir, accessACL, aclFor(60002, 7), 0))
		if inherited {
			must(t, unix.Setxattr(dir, defaultACL, aclFor(60003, 7), 0))
		}
		want := aclFor(60002, 6)
		for _, name := range names {
			must(t, unix.Setxattr(name, accessACL, want, 0))
		}
		must(t, appendAs(60001, dir))
		for _, name := range []string{LogFile, StateFile} {
			got := make([]byte, len(want))
			if _, err := unix.Getxattr(filepath.Join(dir, name), accessACL, got); err != nil || !bytes.Equal(got, want) {
				t.Errorf("inherited %v: the ACL of %s is %x, %v; want %x", inherited, name, got, err, want)
			}
		}
		for _, user := range []int{60002, 60001, 0, 60002, 60002, 60001} {
			if err := appendAs(user, dir); err != nil {
				t.Fatalf("inherited %v: user %d: %v", inherited, user, err)
			}
		}
	}
}

func TestDefaultACLWidensNoAccess(t *testing.T) {
	dir := aclVolume(t)
	chmodAll(t, dir, 0o770, 0o660)
	must(t, unix.Setxattr(dir, defaultACL, aclFor(60003, 7), 0), appendAs(60001, dir))
	if _, err := unix.Getxattr(filepath.Join(dir, LogFile), accessACL, nil); !errors.Is(err, unix.ENODATA) {
		t.Errorf("the log has got an ACL: %v", err)
	}
	must(t, appendAs(60002, dir))
}

// The group of a new file is that of its creator, who may not be in the group of the log.
func TestACLGivesAnotherGroupNothing(t *testing.T) {
	const groupEntry, permOffset, logGroup = 4 + 2*8, 2, 60009
	dir := aclVolume(t)
	log, acl := filepath.Join(dir, LogFile), aclFor(60002, 6)
	acl[groupEntry+permOffset] = 6
	must(t, os.Chown(log, 60001, logGroup), unix.Setxattr(log, accessACL, acl, 0), appendAs(60001, dir))
	got := make([]byte, 100)
	_, err := unix.Getxattr(log, accessACL, got)
	named := binary.LittleEndian.AppendUint32([]byte{4, 0, 0, 0, 255, 255, 255, 255, 8, 0, 6, 0}, logGroup)
	if err != nil || !bytes.HasPrefix(got[groupEntry:], named) {
		t.Errorf("the ACL is %x, %v; want the entries %x", got, err, named)
	}
}
