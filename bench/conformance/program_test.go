package conformance

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

func TestProgram(t *testing.T) {
	for _, s := range Stores() {
		if s.CannotReopen != "" {
			continue
		}
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			storetest.RunProgram(t, func(t testing.TB, snapshots raft.SnapshotStore) storetest.Machine {
				dir := t.TempDir()
				if s.Name == "jsonlstore" {
					return &process{open: func() logstore.Store {
						return opened(jsonlstore.Open(dir, jsonlstore.WithSnapshots(snapshots)))(t)
					}}
				}
				return &process{open: func() logstore.Store { return s.open(t, dir) }}
			}, s.Program...)
		})
	}
}

// process is a storetest.Machine for a store on the real file system. Its operations are the calls that write.
type process struct {
	open         func() logstore.Store
	ops, crashAt atomic.Int64
}

func (p *process) Open() (logstore.Store, error)       { return stoppable{p.open(), p}, nil }
func (p *process) Ops() int                            { return int(p.ops.Load()) }
func (p *process) CrashAt(n int)                       { p.crashAt.Store(p.ops.Load() + int64(n)) }
func (p *process) AfterCrash(uint64) storetest.Machine { return &process{open: p.open} }

func (p *process) Crashed() bool { return p.crashAt.Load() > 0 && p.ops.Load() >= p.crashAt.Load() }

func (p *process) write(do func() error) error {
	if p.ops.Add(1); p.Crashed() {
		return errors.New("the process has stopped")
	}
	return do()
}

// stoppable is the store of a process.
type stoppable struct {
	logstore.Store
	p *process
}

func (s stoppable) StoreLogs(logs []*raft.Log) error {
	return s.p.write(func() error { return s.Store.StoreLogs(logs) })
}

func (s stoppable) DeleteRange(from, to uint64) error {
	return s.p.write(func() error { return s.Store.DeleteRange(from, to) })
}

func (s stoppable) Set(key, value []byte) error {
	return s.p.write(func() error { return s.Store.Set(key, value) })
}

func (s stoppable) SetUint64(key []byte, value uint64) error {
	return s.p.write(func() error { return s.Store.SetUint64(key, value) })
}
