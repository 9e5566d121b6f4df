package failstop

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

// store is a store whose reads of entries and whose writes fail on request.
type store struct {
	*logstore.Memory
	reads, writes atomic.Pointer[error]
	appends       atomic.Pointer[error] // writes of entries alone
}

func fault(p *atomic.Pointer[error], call func() error) error {
	if err := p.Load(); err != nil {
		return *err
	}
	return call()
}

func (s *store) GetLog(index uint64, log *raft.Log) error {
	return fault(&s.reads, func() error { return s.Memory.GetLog(index, log) })
}

func (s *store) StoreLogs(logs []*raft.Log) error {
	if err := s.appends.Load(); err != nil {
		return *err
	}
	return fault(&s.writes, func() error { return s.Memory.StoreLogs(logs) })
}

func (s *store) DeleteRange(from, to uint64) error {
	return fault(&s.writes, func() error { return s.Memory.DeleteRange(from, to) })
}

func (s *store) Set(key, value []byte) error {
	return fault(&s.writes, func() error { return s.Memory.Set(key, value) })
}

func (s *store) SetUint64(key []byte, value uint64) error {
	return fault(&s.writes, func() error { return s.Memory.SetUint64(key, value) })
}

// follower is a Raft without a configuration, to which the test sends messages.
type follower struct {
	*Raft
	store *store
	latch *Latch
	rpcs  chan raft.RPC
}

// inbox is a transport whose messages come from the test.
type inbox struct {
	*raft.InmemTransport
	rpcs chan raft.RPC
}

func (i inbox) Consumer() <-chan raft.RPC { return i.rpcs }

func start(t *testing.T, s *store) (f *follower, err error) {
	f = &follower{store: s, latch: NewLatch(nil), rpcs: make(chan raft.RPC)}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = "1", hclog.NewNullLogger()
	_, wire := raft.NewInmemTransport("1")
	f.Raft, err = NewRaft(f.latch, conf, &raft.MockFSM{}, s, s, raft.NewInmemSnapshotStore(), inbox{wire, f.rpcs})
	if err == nil {
		t.Cleanup(func() { must(t, f.Shutdown().Error()) })
	}
	return f, err
}

func withFollower(t *testing.T, name string, test func(*testing.T, *follower)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f, err := start(t, &store{Memory: logstore.NewMemory()})
			must(t, err)
			test(t, f)
		})
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var header = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("2"), Addr: []byte("2")}

// send returns a channel that reports whether Raft has agreed to a request.
func (f *follower) send(request any) <-chan bool {
	answer, agreed := make(chan raft.RPCResponse, 1), make(chan bool, 1)
	f.rpcs <- raft.RPC{Command: request, RespChan: answer}
	go func() {
		response := (<-answer).Response
		vote, _ := response.(*raft.RequestVoteResponse)
		entries, _ := response.(*raft.AppendEntriesResponse)
		agreed <- vote != nil && vote.Granted || entries != nil && entries.Success
	}()
	return agreed
}

func vote(term uint64) any { return &raft.RequestVoteRequest{RPCHeader: header, Term: term} }

func appending(term, commit uint64, entries ...*raft.Log) any {
	return &raft.AppendEntriesRequest{RPCHeader: header, Term: term, LeaderCommitIndex: commit, Entries: entries}
}

// failedWith expects a failure with a cause and an advice.
func failedWith(t *testing.T, err, cause error, advice string) {
	t.Helper()
	if !errors.Is(err, ErrFailed) || !errors.Is(err, cause) || !strings.Contains(err.Error(), advice) ||
		strings.Contains(err.Error(), "\n") {
		t.Errorf("got %q, want a failure by %q with the advice %q", err, cause, advice)
	}
}

func TestTermThatIsNotStoredIsNotUsed(t *testing.T) {
	for cause, advice := range map[error]string{
		syscall.EROFS: "read-only", syscall.EIO: "replace", syscall.EACCES: "permission", logstore.ErrClosed: "check the",
		&logstore.FailedError{Cause: errors.Join(syscall.ENOSPC, syscall.ENOSPC)}: "free space",
	} {
		for _, request := range []any{vote(5), appending(5, 0)} {
			withFollower(t, fmt.Sprintf("%T %s", request, advice), func(t *testing.T, f *follower) {
				f.store.writes.Store(&cause)
				agreed := f.send(request)
				if synctest.Wait(); len(agreed) == 0 || <-agreed || f.CurrentTerm() != 0 {
					t.Errorf("Raft waits, has agreed, or is in term %d", f.CurrentTerm())
				}
				failedWith(t, f.latch.Err(), cause, advice)
			})
		}
	}
}

func TestRaftWaitsForRoom(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE} {
		withFollower(t, cause.Error(), func(t *testing.T, f *follower) {
			f.store.writes.Store(&cause)
			granted := f.send(vote(5))
			time.Sleep(time.Minute)
			if len(granted) > 0 || f.CurrentTerm() != 0 || !errors.Is(f.Waiting(), cause) {
				t.Fatalf("%d answers in term %d; waiting: %v", len(granted), f.CurrentTerm(), f.Waiting())
			}
			f.store.writes.Store(nil)
			if !<-granted || f.CurrentTerm() != 5 || f.Waiting() != nil {
				t.Fatalf("with room again: term %d; waiting: %v", f.CurrentTerm(), f.Waiting())
			}
			f.store.writes.Store(&cause)
			granted = f.send(vote(6))
			must(t, f.Shutdown().Error())
			if <-granted || f.CurrentTerm() != 5 || f.latch.Err() != nil {
				t.Errorf("after a shutdown on a full disk: term %d, failure %v", f.CurrentTerm(), f.latch.Err())
			}
		})
	}
}

// Raft handles the errors of these writes. They are failures only if the disk is broken.
func TestBrokenDiskIsAFailure(t *testing.T) {
	for name, request := range map[string]any{
		"append": appending(2, 0, &raft.Log{Index: 2, Term: 2}),
		"delete": appending(2, 0, &raft.Log{Index: 1, Term: 2}),
		"vote":   &raft.RequestVoteRequest{RPCHeader: header, Term: 2, LastLogTerm: 2},
	} {
		withFollower(t, name, func(t *testing.T, f *follower) {
			<-f.send(appending(2, 0, &raft.Log{Index: 1, Term: 1}))
			f.store.writes.Store(new(error(syscall.ENOSPC)))
			if <-f.send(request) || f.latch.Err() != nil {
				t.Fatalf("on a full disk Raft has agreed, or failed: %v", f.latch.Err())
			}
			f.store.writes.Store(new(error(syscall.EROFS)))
			if <-f.send(request) {
				t.Error("Raft has agreed")
			}
			failedWith(t, f.latch.Err(), syscall.EROFS, "read-only")
		})
	}
}

// Raft would go on as if it still had the entries that it has deleted. It would confirm them, and refuse all others.
func TestDeletedEntriesAreReplaced(t *testing.T) {
	old, successor := &raft.Log{Index: 2, Term: 1}, &raft.Log{Index: 2, Term: 2}
	replace := func(f *follower, cause error) <-chan bool {
		<-f.send(appending(1, 0, &raft.Log{Index: 1, Term: 1}, old, &raft.Log{Index: 3, Term: 1}))
		f.store.appends.Store(&cause)
		agreed := f.send(appending(2, 0, successor))
		time.Sleep(time.Minute)
		return agreed
	}
	withFollower(t, "a full disk", func(t *testing.T, f *follower) {
		agreed := replace(f, syscall.ENOSPC)
		if len(agreed) > 0 || !errors.Is(f.Waiting(), syscall.ENOSPC) {
			t.Errorf("Raft goes on, and takes entry %d for its last", f.LastIndex())
		}
		f.store.appends.Store(nil)
		if <-agreed; !<-f.send(appending(2, 0, successor)) || f.LastIndex() != 2 || f.latch.Err() != nil {
			t.Fatalf("with room again: Raft refuses, or its last entry is %d; failure: %v", f.LastIndex(), f.latch.Err())
		}
		f.store.appends.Store(new(error(syscall.ENOSPC)))
		if <-f.send(appending(2, 0, &raft.Log{Index: 3, Term: 2})) {
			t.Error("an append that deletes nothing has succeeded on a full disk")
		}
	})
	withFollower(t, "another error", func(t *testing.T, f *follower) {
		if <-replace(f, syscall.EACCES) {
			t.Error("Raft has agreed")
		}
		failedWith(t, f.latch.Err(), syscall.EACCES, "permission")
	})
}

// The store takes no entry after a gap, and Raft would not try to delete the old ones again.
func TestLogBeforeASnapshotIsDeleted(t *testing.T) {
	withFollower(t, "a full disk", func(t *testing.T, f *follower) {
		<-f.send(appending(1, 0, &raft.Log{Index: 1, Term: 1}))
		f.store.writes.Store(new(error(syscall.ENOSPC)))
		const empty = "\x90" // the state of a MockFSM
		answer := make(chan raft.RPCResponse, 1)
		f.rpcs <- raft.RPC{RespChan: answer, Reader: strings.NewReader(empty), Command: &raft.InstallSnapshotRequest{
			RPCHeader: header, SnapshotVersion: 1, Term: 1, LastLogIndex: 9, LastLogTerm: 1, Size: int64(len(empty)),
			Configuration: raft.EncodeConfiguration(raft.Configuration{})}}
		time.Sleep(time.Minute)
		f.store.writes.Store(nil)
		must(t, (<-answer).Error)
		if !<-f.send(appending(1, 0, &raft.Log{Index: 10, Term: 1})) || f.latch.Err() != nil {
			t.Errorf("Raft refuses the entry after the snapshot; failure: %v", f.latch.Err())
		}
	})
}

func TestCommittedEntryCannotBeRead(t *testing.T) {
	for _, cause := range []error{raft.ErrLogNotFound, logstore.ErrCorrupt} {
		withFollower(t, cause.Error(), func(t *testing.T, f *follower) {
			<-f.send(appending(1, 0, &raft.Log{Index: 1, Term: 1}, &raft.Log{Index: 2, Term: 1}))
			f.store.reads.Store(&cause)
			if <-f.send(appending(1, 0, &raft.Log{Index: 1, Term: 1})) || f.latch.Err() != nil {
				t.Fatalf("a read whose error Raft handles: %v", f.latch.Err())
			}
			if <-f.send(appending(1, 2)) || f.AppliedIndex() != 0 {
				t.Errorf("Raft has agreed, or has applied %d entries", f.AppliedIndex())
			}
			failedWith(t, f.latch.Err(), cause, "log verify")
		})
	}
	withFollower(t, "unknown type", func(t *testing.T, f *follower) {
		<-f.send(appending(1, 1, &raft.Log{Index: 1, Term: 1, Type: 99}))
		failedWith(t, f.latch.Err(), errUnusable, "log verify")
	})
	withFollower(t, "first configuration", func(t *testing.T, f *follower) {
		f.store.reads.Store(new(error(syscall.EIO)))
		f.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "1", Address: "1"}}})
		synctest.Wait()
		failedWith(t, f.latch.Err(), syscall.EIO, "replace")
	})
}

func TestStartReturnsAnError(t *testing.T) {
	for want, prepare := range map[string]func(*store) error{
		"unknown type": func(s *store) error { return s.StoreLog(&raft.Log{Index: 1, Type: 99}) },
		"decode configuration": func(s *store) error {
			return s.StoreLog(&raft.Log{Index: 1, Type: raft.LogConfiguration, Data: []byte("?")})
		},
		"read entry 1": func(s *store) error { return s.StoreLog(&raft.Log{Index: 7}) },
		"read-only":    func(s *store) error { s.writes.Store(new(error(syscall.EROFS))); return nil },
		"free space":   func(s *store) error { s.writes.Store(new(error(syscall.ENOSPC))); return nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &store{Memory: logstore.NewMemory()}
			must(t, prepare(s))
			// A start that waits for the disk then succeeds, which fails the test. It would otherwise never end.
			defer time.AfterFunc(time.Minute, func() { s.writes.Store(nil) }).Stop()
			f, err := start(t, s)
			if !strings.Contains(fmt.Sprint(err), want) || (f.latch.Err() == nil) != (want == "free space") {
				t.Errorf("got %v and the failure %v, want %q", err, f.latch.Err(), want)
			}
		})
	}
}

func TestLatchKeepsTheFirstFailure(t *testing.T) {
	var l *Latch
	reactions := 0
	l = NewLatch(func(error) {
		reactions++
		select {
		case <-l.Done():
			t.Error("Done is closed before the reaction has ended")
		default:
		}
	})
	l.Fail(syscall.EROFS)
	l.Fail(syscall.EIO)
	<-l.Done()
	if failedWith(t, l.Err(), syscall.EROFS, "read-only"); reactions != 1 {
		t.Errorf("%d reactions", reactions)
	}
}

func FuzzCheckEntries(f *testing.F) {
	f.Add(raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "1", Address: "1"}}}))
	f.Add([]byte("?"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		if CheckEntries(&raft.Log{Type: raft.LogConfiguration, Data: data}) == nil {
			raft.DecodeConfiguration(data)
		}
	})
}

// Another version of Raft may panic at other places. docs/design/raft.md has a decision for each of these.
func TestPanicsOfRaftAreKnown(t *testing.T) {
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Dir}}", "github.com/hashicorp/raft").Output()
	must(t, err)
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "*.go"))
	must(t, err)
	found := map[string]int{}
	for _, file := range files {
		code, err := os.ReadFile(file)
		must(t, err)
		name := filepath.Base(file)
		if n := strings.Count(string(code), "\tpanic("); n > 0 && !strings.Contains(name, "test") {
			found[name] = n
		}
	}
	if want := map[string]int{"api.go": 1, "configuration.go": 3, "fsm.go": 2, "future.go": 1, "net_transport.go": 1,
		"raft.go": 6, "util.go": 3}; !maps.Equal(found, want) {
		t.Errorf("Raft has the panics %v, want %v", found, want)
	}
}

// The main loop finishes its current step after Shutdown, and that step may overwrite the state. So only the refusal of
// a request shows that Raft has ended.
func TestStateDoesNotShowTheShutdown(t *testing.T) {
	withFollower(t, "a leader that cannot append", func(t *testing.T, f *follower) {
		must(t, f.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "1", Address: "1"}}}).Error())
		<-f.LeaderCh()
		must(t, f.Barrier(0).Error())
		if err := f.Snapshot().Error(); errors.Is(err, raft.ErrRaftShutdown) {
			t.Fatalf("a running Raft answers %v", err)
		}
		f.latch.react = func(error) { f.Shutdown() }
		f.store.writes.Store(new(error(syscall.EROFS)))
		_ = f.Barrier(0).Error()
		must(t, f.Shutdown().Error())
		if err := f.Snapshot().Error(); f.State() != raft.Follower || !errors.Is(err, raft.ErrRaftShutdown) {
			t.Errorf("after its end, Raft is %v and answers %v", f.State(), err)
		}
	})
}
