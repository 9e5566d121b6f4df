package torture

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// The directory of a run that was killed is removed. One that is kept, or still in use,
// is not.
func TestLeftoversAreRemoved(t *testing.T) {
	temp := t.TempDir()
	place := func(name string, running bool) string {
		dir := filepath.Join(temp, tempPattern+name)
		if err := os.MkdirAll(filepath.Join(dir, "cluster"), 0o700); err != nil {
			t.Fatal(err)
		}
		if running {
			if err := os.WriteFile(filepath.Join(dir, runningName), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	dead, kept, alive := place("dead", true), place("kept", false), place("alive", true)
	lock, err := os.OpenFile(filepath.Join(alive, runningName), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	removeLeftovers(temp)
	for dir, want := range map[string]bool{dead: false, kept: true, alive: true} {
		if _, err := os.Stat(dir); (err == nil) != want {
			t.Errorf("%s: there %v, want %v", filepath.Base(dir), err == nil, want)
		}
	}
}
