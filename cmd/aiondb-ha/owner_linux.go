package main

import (
	"errors"
	"runtime"

	"golang.org/x/sys/unix"
)

// enter gives the file operations of this goroutine the identity of o, until leave is called. With readAll they keep
// root's right to read. Linux has these identities for each thread, so other goroutines are not affected.
func (o owner) enter(readAll bool) (leave func() error, err error) {
	theirs := o.groups()
	runtime.LockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var rights [2]unix.CapUserData
	ours, err := unix.Getgroups()
	if err = errors.Join(err, unix.Capget(&header, &rights[0])); err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	leave = func() error {
		err := errors.Join(setFileIdentity(0, unix.Getegid(), ours), unix.Capset(&header, &rights[0]))
		if err == nil { // otherwise the thread ends with the goroutine
			runtime.UnlockOSThread()
		}
		return err
	}
	if err = setFileIdentity(o.uid, o.gid, theirs); err == nil {
		var kept [2]unix.CapUserData
		kept[0], kept[1] = rights[0], rights[1]
		kept[0].Effective, kept[1].Effective = kept[0].Effective&(1<<unix.CAP_SETUID|1<<unix.CAP_SETGID), 0
		if readAll {
			kept[0].Effective |= rights[0].Effective & (1 << unix.CAP_DAC_READ_SEARCH)
		}
		err = unix.Capset(&header, &kept[0])
	}
	if err != nil {
		_ = leave() // it fails for the same reason
		return nil, err
	}
	return leave, nil
}

// setFileIdentity sets the user and the groups with which this thread uses files.
func setFileIdentity(uid, gid int, groups []int) error {
	if err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid)); err != nil {
		return err
	}
	// These calls report no failure, but return the present value.
	hasGID, _ := unix.SetfsgidRetGid(gid)
	hasUID, _ := unix.SetfsuidRetUid(uid)
	if hasUID != uid || hasGID != gid {
		return unix.EPERM
	}
	return nil
}
