package process

import (
	"os"
	"os/exec"
	"sync"
	"time"
)

// versionKept is how long an answer to --version is used again. A node asks five times as it starts, and each time
// the server would load all its libraries. The limit is for a script whose file stays when the server is updated.
const versionKept = 5 * time.Second

var versions versionCache

// versionCache has the last answer of a program to --version.
type versionCache struct {
	mu     sync.Mutex
	file   os.FileInfo // nil: there is no answer
	at     time.Time
	answer []byte
}

func (c *versionCache) ask(program string) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	file, err := os.Stat(program)
	if err != nil {
		return nil, err
	}
	if old := c.file; old != nil && os.SameFile(old, file) && old.ModTime().Equal(file.ModTime()) &&
		old.Size() == file.Size() && old.Mode() == file.Mode() && time.Since(c.at) < versionKept {
		return c.answer, nil
	}
	answer, err := exec.Command(program, "--version").Output()
	if err == nil {
		c.file, c.at, c.answer = file, time.Now(), answer
	}
	return answer, err
}
