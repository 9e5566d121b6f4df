package files

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// inMemory returns the path of a file that programs of this user can read for as long as this process runs. It needs no
// directory that can be written.
func inMemory(name, text string) (string, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return "", fmt.Errorf("create a file in memory: %w", err)
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd)
	return path, os.WriteFile(path, []byte(text), 0o600)
}
