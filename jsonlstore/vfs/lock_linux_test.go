package vfs

import (
	"path/filepath"
	"syscall"
	"testing"
)

// Between its fork and its exec, a child process has a copy of the locked file.
func TestUnlockLeavesNoLockWithACopyOfTheFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "lock")
	for _, release := range []func(Lock) error{Lock.Unlock, Lock.Undo, Lock.Unlock} {
		l, err := OS{}.Lock(name, "test")
		if err != nil {
			t.Fatal(err)
		}
		inherited, err := syscall.Dup(int(l.(*osLock).f.Fd()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Close(inherited) })
		if err := release(l); err != nil {
			t.Fatal(err)
		}
	}
}
