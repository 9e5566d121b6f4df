package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/priority"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

const (
	// MinVersion is the oldest major version that works.
	MinVersion = 15
	// DefaultUser runs the server if this process is root.
	DefaultUser = "postgres"
)

// ErrNotInstalled means that there is no suitable PostgreSQL on this machine.
var ErrNotInstalled = errors.New("no PostgreSQL server is installed")

// ProgramNames are the programs that a node runs.
var ProgramNames = []string{"postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_controldata", "psql"}

// Find returns the programs in a directory with their version, if that is supported. A version that has not been
// released, such as 19beta1, counts as 19.0.
func Find(bin string) (Programs, error) {
	in := Programs{Bin: bin}
	for _, name := range ProgramNames {
		if _, err := os.Stat(filepath.Join(bin, name)); err != nil {
			return in, fmt.Errorf("%s has no program %s", bin, name)
		}
	}
	out, err := versions.ask(filepath.Join(bin, "postgres"))
	if err != nil {
		return in, fmt.Errorf("run %s/postgres --version: %w", bin, err)
	}
	var word string // the answer is like: postgres (PostgreSQL) 15.14 (Debian 15.14-0+deb12u1)
	if n, _ := fmt.Sscanf(string(out), "%s %s %d.%d", &word, &word, &in.Major, &in.Minor); n < 3 {
		return in, fmt.Errorf("%s/postgres --version: unexpected answer %q", bin, out)
	}
	if in.Major < MinVersion {
		return in, fmt.Errorf("%s has version %d.%d, and %d is the oldest that works", bin, in.Major, in.Minor, MinVersion)
	}
	return in, nil
}

var versions versionCache

// versionCache has the last answer of a program to --version. A failover may wait for a start of the server, and for
// that answer the program loads all its libraries. A script is asked again soon, because its file stays in an update.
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
	head, _ := files.Head(program, 2) // a program need not be readable
	if old := c.file; old != nil && os.SameFile(old, file) && old.ModTime().Equal(file.ModTime()) &&
		old.Size() == file.Size() && old.Mode() == file.Mode() && (string(head) != "#!" || time.Since(c.at) < pace.Patience) {
		return c.answer, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), pace.Patience)
	defer cancel()
	priority.ExpectWork()
	answer, err := exec.CommandContext(ctx, program, "--version").Output()
	if err == nil {
		c.file, c.at, c.answer = file, time.Now(), answer
	}
	return answer, err
}

// MemoryMB returns the memory of this machine, or the limit of its container if that is lower. It returns 0 if the
// system does not say.
func MemoryMB() int {
	var kilobytes, limit int
	info, _ := os.ReadFile("/proc/meminfo")
	_, _ = fmt.Sscanf(string(info), "MemTotal: %d kB", &kilobytes)
	group, _ := os.ReadFile("/sys/fs/cgroup/memory.max")
	if _, err := fmt.Sscanf(string(group), "%d", &limit); err == nil { // without a limit it has a word
		return min(kilobytes>>10, limit>>20)
	}
	return kilobytes >> 10
}
