package conf

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// A running server ignores mistakes in its files, and dies of them at its next start. So each change by hand gets a
// trial, whose verdict keeps the node from stopping the server without need.

// marks has the state of each path that a start depends on. That of a missing file is zero.
type marks map[string]mark

type mark struct {
	size, modified int64
	mode           os.FileMode
	owner          uint32
}

func markOf(path string) mark {
	info, err := os.Stat(path)
	if err != nil {
		return mark{}
	}
	m := mark{size: info.Size(), modified: info.ModTime().UnixNano(), mode: info.Mode()}
	if stat, known := info.Sys().(*syscall.Stat_t); known {
		m.owner = stat.Uid
	}
	return m
}

// marksOf covers the configuration, the certificates, and the directory of the libraries.
func marksOf(home *process.Home) marks {
	paths := append(References(home.Data()), filepath.Dir(home.Programs().UsualGuard()))
	for _, name := range []string{MainFile, "postgresql.auto.conf", CertificateFile, keyFile, "PG_VERSION"} {
		paths = append(paths, home.DataPath(name))
	}
	m := marks{}
	for _, path := range paths {
		m[path] = markOf(path)
	}
	delete(m, home.DataPath(File)) // its values have had their trial
	return m
}

func (m marks) changed() bool {
	for path, was := range m {
		if markOf(path) != was {
			return true
		}
	}
	return false
}

// startCheck is what the last start or trial has used.
type startCheck struct {
	marks marks
	again time.Time // when a trial that has not passed is repeated
}

// CheckOwn returns why the server would not start with the files that it has now, and tells p. That may be nil.
func (c *Configurer) CheckOwn(ctx context.Context, p *process.Postmaster, nodes int) error {
	c.trying.Lock()
	defer c.trying.Unlock()
	checked := startCheck{marks: marksOf(c.Home)}
	err := c.runTrial(ctx, Trial{Rules: true}, Read(c.Home.Data()), nodes)
	if err != nil {
		checked.again = time.Now().Add(pace.PatienceLong)
	}
	c.checked.Set(checked)
	switch {
	case p == nil:
	case err == nil || !c.Home.HasData(): // a primary that has lost its data must be free to hand over
		p.Misconfigured.Store(nil)
	case (errors.As(err, new(verdict)) || errors.Is(err, os.ErrNotExist)) && !process.OutOfSpace(err.Error()):
		p.Misconfigured.Store(new(Redact(err, c.Home.Data(), nil)))
	}
	if err != nil {
		return fmt.Errorf("the server would not start with its configuration. %w", err)
	}
	return nil
}

// recheck calls CheckOwn if the verdict may have changed.
func (c *Configurer) recheck(ctx context.Context, p *process.Postmaster, nodes int) {
	if last := c.checked.Look(); last.marks.changed() || !last.again.IsZero() && time.Now().After(last.again) {
		_ = c.CheckOwn(ctx, p, nodes) // p has the verdict
	}
}
