package sim

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// disk simulates the timing of a host's disk: how long a sync takes, and whether it
// hangs. Each process has its own copy of the contents. A crash copies what was durable,
// and the dead process continues with the original, which nobody reads again.
type disk struct {
	mu    sync.Mutex
	rng   *rand.Rand
	slow  time.Duration // added to every sync
	stuck chan struct{} // closed when the disk continues; nil: it does not hang
	times int           // number of faults that currently make it hang
}

// sync takes as long as a sync of the disk. In a dead process it returns at once.
func (d *disk) sync(p *process) {
	if p.pass() != nil {
		return
	}
	for {
		d.mu.Lock()
		stuck := d.stuck
		d.mu.Unlock()
		if stuck == nil {
			break
		}
		select {
		case <-stuck:
		case <-p.dead:
			return
		}
	}
	d.mu.Lock()
	takes := time.Duration(30+d.rng.IntN(200))*time.Microsecond + d.slow
	d.mu.Unlock()
	_ = p.sleep(takes)
}

// chance decides whether an operation that a crash interrupts was completed.
func (d *disk) chance() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rng.IntN(2) == 0
}

func (d *disk) slowBy(by time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slow += by
}

func (d *disk) stick() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.times++; d.times == 1 {
		d.stuck = make(chan struct{})
	}
}

func (d *disk) release() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.times--; d.times == 0 {
		close(d.stuck)
		d.stuck = nil
	}
}

func (d *disk) fine() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stuck == nil && d.slow == 0
}

// volume is a file system that faults can fill.
type volume struct{ fillers atomic.Int32 }

// room returns an error if no file can grow.
func (v *volume) room() error {
	if v.fillers.Load() > 0 {
		return syscall.ENOSPC
	}
	return nil
}

// room passes the gate, and returns an error if no file of the state directory can grow. Terms, votes and the floor
// have reserved space.
func (p *process) room() error { return cmp.Or(p.pass(), p.m.stateVolume.room()) }

// logs is the reference store on a simulated disk.
type logs struct {
	*logstore.Memory
	p     *process
	since atomic.Int64 // start of the write in progress, ns of the virtual clock; 0: none
}

// use returns the size of a state directory whose entries and snapshots have that size each.
func (s *logs) use(entryBytes int64) core.DiskUse {
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	log := int64(last-first+1) * entryBytes
	return core.DiskUse{Total: log + entryBytes, Log: log, Snapshot: entryBytes}
}

// write makes a change that is durable when it returns. A crash in between finds it
// completed or not started.
func (s *logs) write(do func() error) (err error) {
	s.since.Store(time.Now().UnixNano())
	defer s.since.Store(0)
	d := s.p.m.disk
	early := d.chance()
	if early {
		err = do()
	}
	d.sync(s.p)
	if !early {
		err = do()
	}
	return err
}

func (s *logs) StoreLogs(entries []*raft.Log) error {
	if err := s.p.m.stateVolume.room(); err != nil {
		return err
	}
	return s.write(func() error { return s.Memory.StoreLogs(entries) })
}
func (s *logs) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }
func (s *logs) DeleteRange(from, to uint64) error {
	return s.write(func() error { return s.Memory.DeleteRange(from, to) })
}
func (s *logs) Set(key, value []byte) error {
	return s.write(func() error { return s.Memory.Set(key, value) })
}
func (s *logs) SetUint64(key []byte, value uint64) error {
	return s.write(func() error { return s.Memory.SetUint64(key, value) })
}

func (s *logs) SetVote(term uint64, candidate []byte) error {
	voted, _ := s.GetUint64([]byte(logstore.KeyLastVoteTerm))
	if to, err := s.Get([]byte(logstore.KeyLastVoteCand)); err == nil && voted == term && bytes.Equal(to, candidate) {
		return nil // as a store on disk does
	}
	return s.write(func() error { return s.Memory.SetVote(term, candidate) })
}

// WriteInFlight implements logstore.Store.
func (s *logs) WriteInFlight() time.Time { return toTime(s.since.Load()) }

// toTime returns the time of ns with a monotonic reading, zero for 0.
func toTime(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	now := time.Now()
	return now.Add(time.Duration(ns - now.UnixNano()))
}

// floorDisk is the file system of the floor.
type floorDisk struct {
	p  *process
	fs *memfs.FS
}

var _ fencing.Disk = floorDisk{}

const floorPath = "/fencing.json"

func (d floorDisk) Read(path string, limit int) ([]byte, error) {
	file, err := d.fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return nil, err
	}
	data := make([]byte, min(size, int64(limit)))
	if _, err := file.ReadAt(data, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return data, nil
}

func (d floorDisk) WriteTemp(path string, data []byte) error {
	d.Remove(path)
	file, err := d.fs.Create(path, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.WriteAt(data, 0)
	return err
}

func (d floorDisk) Overwrite(path string, data []byte) error {
	file, err := d.fs.OpenReadWrite(path)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.WriteAt(data, 0)
	return err
}

func (d floorDisk) SyncFile(path string) error {
	d.p.m.disk.sync(d.p)
	file, err := d.fs.OpenReadWrite(path)
	if err != nil {
		return err
	}
	defer file.Close()
	return file.Sync()
}

func (d floorDisk) Rename(from, to string) error { return d.fs.Rename(from, to) }

func (d floorDisk) SyncDir(string) error {
	d.p.m.disk.sync(d.p)
	return d.fs.SyncDir("/")
}

func (d floorDisk) Remove(path string) { _ = d.fs.Remove(path) }
