package jsonlstore

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Cat yields the entries of the log in a state directory in order. It takes no lock
// and changes nothing, so a node may use the directory meanwhile. It does not yield
// entries that are appended after it started, or an unfinished write.
//
// For a damaged place, it yields nil and an error that wraps logstore.ErrCorrupt,
// then continues with the next readable entry. Any other error ends the sequence.
// The caller owns the entries.
func Cat(dir string, opts ...Option) iter.Seq2[*raft.Log, error] {
	return func(yield func(*raft.Log, error) bool) {
		if err := cat(dir, opts, yield); err != nil && err != survey.ErrStopped { //nolint:errorlint // never wrapped
			yield(nil, err)
		}
	}
}

// cat reads the log, again if a node changes it meanwhile. It continues after the
// last entry yielded.
func cat(dir string, opts []Option, yield func(*raft.Log, error) bool) error {
	o, err := collectFor(dir, opts)
	if err != nil {
		return err
	}
	c := catalog{o: o, dir: dir, yield: yield}
	for range survey.Attempts {
		if err = c.walk(); !errors.Is(err, survey.ErrMoved) {
			return err
		}
	}
	return err
}

// catalog is a Cat in progress.
type catalog struct {
	o     config.Options
	dir   string
	yield func(*raft.Log, error) bool

	last uint64          // index of the last entry yielded
	told map[string]bool // damage that was already yielded
	real map[string]bool // damage that was found by two walks
}

func (c *catalog) give(l *raft.Log, err error) error {
	if !c.yield(l, err) {
		return survey.ErrStopped
	}
	return nil
}

func (c *catalog) walk() error {
	sv, err := survey.Read(c.o, c.dir, survey.Request{Depth: survey.Payloads, Found: c.damaged,
		Visit: func(_ string, _ logfile.Line, index uint64, l *raft.Log) error {
			if index <= c.last {
				return nil
			}
			c.last = index
			return c.give(l, nil)
		}})
	if err != nil || len(sv.All) > 0 {
		return err
	}
	path := filepath.Join(c.dir, LogFile)
	file, err := c.o.FS.Open(path)
	if err != nil {
		return fmt.Errorf("opening %s: %w", path, err)
	}
	return file.Close()
}

// damaged yields damage that a second walk confirms. Otherwise a running node may
// have caused it.
func (c *catalog) damaged(e *logstore.CorruptionError) error {
	what := e.Error()
	if c.told[what] {
		return nil
	}
	if !c.real[what] {
		c.real = make(map[string]bool)
		confirm := func(e *logstore.CorruptionError) error { c.real[e.Error()] = true; return nil }
		if _, err := survey.Read(c.o, c.dir, survey.Request{Depth: survey.Payloads, Found: confirm}); err != nil {
			return err
		}
		if !c.real[what] {
			return fmt.Errorf("%s: %w", c.dir, survey.ErrMoved)
		}
	}
	if c.told == nil {
		c.told = make(map[string]bool)
	}
	if len(c.told) < MaxDamageListed {
		c.told[what] = true
	}
	return c.give(nil, e)
}
