package fsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// ErrHalted is wrapped by every error of a halted FSM.
var ErrHalted = errors.New("the state machine has halted")

// HaltedError describes the entry that an FSM could not apply. Err wraps
// command.ErrUnknown if a newer version may have written it.
type HaltedError struct {
	Index, Term uint64
	Err         error
}

// Error names the entry and the remedy.
func (e *HaltedError) Error() string {
	advice := "its data is damaged or not a command: check the log with `aiondb-ha log verify`"
	if errors.Is(e.Err, command.ErrUnknown) {
		advice = "a newer version wrote it: upgrade this node"
	}
	return fmt.Sprintf("%s at entry %d of term %d: %s: %v", ErrHalted, e.Index, e.Term, advice, e.Err)
}

// Unwrap returns ErrHalted and the reason.
func (e *HaltedError) Unwrap() []error { return []error{ErrHalted, e.Err} }

// FSM applies Raft's log to a State. It implements raft.FSM and is safe for
// concurrent use.
//
// It halts at the first entry that it cannot decode: if it skipped the entry, its
// state would differ from that of the other nodes. A halted FSM keeps its state and
// applies nothing. It takes no snapshot, because Raft would then delete the entry,
// and restores none. To continue, restart the node with a version that can read the
// entry, or with a repaired log.
type FSM struct {
	logger  hclog.Logger
	waiters waiters
	feed    *Feed

	mu      sync.RWMutex
	state   *State
	halted  *HaltedError
	onApply []func(Change)
}

// New returns an FSM with an empty state. A nil logger discards the log.
func New(logger hclog.Logger) *FSM {
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	f := &FSM{logger: logger, state: NewState(), feed: NewFeed()}
	f.OnApply(f.feed.Apply)
	return f
}

// OnApply registers a function that is called after every applied entry and
// restored snapshot, in order. It is called by the applying goroutine without a
// lock, and the next entry waits for it, so it must not block. It may call Read.
// Register before Raft starts.
func (f *FSM) OnApply(fn func(Change)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onApply = append(f.onApply, fn)
}

// Read calls fn with a consistent copy of the state. fn may keep the copy, which
// never changes. No lock is held while fn runs.
func (f *FSM) Read(fn func(*State)) { fn(f.view()) }

func (f *FSM) view() *State {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.Clone()
}

// Wait returns nil once the command at index or a later one is applied. Raft passes
// only commands to an FSM, so Wait may block for the index of another entry until
// the next command; see CommandIndex. It returns the cause of ctx if ctx ends, or a
// *HaltedError if the index will never be applied.
func (f *FSM) Wait(ctx context.Context, index uint64) error { return f.waiters.wait(ctx, index) }

// Updates returns the feed of what the FSM applies. It ends with a *HaltedError if the FSM halts.
func (f *FSM) Updates() *Feed { return f.feed }

// Halted returns the *HaltedError of a halted FSM, nil if it is not halted.
func (f *FSM) Halted() error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.halted == nil {
		return nil
	}
	return f.halted
}

// CommandIndex returns the index of the last command up to commit. Waiting for that
// index on any node means that everything up to commit is applied there. log is
// this node's and must contain the entries up to commit that no snapshot covers.
// CommandIndex reads them backwards to the first command or applied entry, usually
// one. It returns log's errors, wrapped.
func (f *FSM) CommandIndex(log raft.LogStore, commit uint64) (uint64, error) {
	for i := commit; i > f.Applied(); i-- {
		var entry raft.Log
		err := log.GetLog(i, &entry)
		if err == nil {
			if entry.Type == raft.LogCommand {
				return i, nil
			}
			continue
		}
		// A snapshot has just replaced the entry, so it is applied.
		if first, ferr := log.FirstIndex(); errors.Is(err, raft.ErrLogNotFound) && ferr == nil && (first == 0 || i < first) {
			break
		}
		return 0, fmt.Errorf("find the last command up to entry %d: entry %d: %w", commit, i, err)
	}
	return min(f.Applied(), commit), nil
}

// Applied returns the index of the last command in the state.
func (f *FSM) Applied() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.index
}

// Apply implements raft.FSM. It returns a Result or, if the FSM is halted, an error
// that wraps ErrHalted. It ignores entries that are already in the state: Raft repeats
// them if it is restarted while the FSM stays.
func (f *FSM) Apply(entry *raft.Log) any {
	if err := f.Halted(); err != nil {
		return err
	}
	if entry.Index <= f.Applied() {
		return Result{Index: entry.Index}
	}
	c, err := command.Decode(entry.Data)
	if err == nil {
		err = checkKnown(c)
	}
	if err != nil {
		return f.halt(entry, err)
	}
	f.mu.Lock()
	result := f.state.Apply(entry.Index, entry.Term, c)
	applied, offset := f.state.index, f.state.revisions.offset
	told := f.onApply
	f.mu.Unlock()

	if result.Refused != "" {
		f.logger.Debug("command refused", "index", entry.Index, "command", c.Name(), "reason", result.Refused)
	}
	f.waiters.advance(applied)
	for _, fn := range told {
		fn(Change{Index: entry.Index, Term: entry.Term, Command: c, Result: result, offset: offset})
	}
	return result
}

func (f *FSM) halt(entry *raft.Log, reason error) error {
	err := &HaltedError{Index: entry.Index, Term: entry.Term, Err: reason}
	f.mu.Lock()
	f.halted = err
	f.mu.Unlock()
	f.logger.Error("the state machine has halted: this node applies no more commands", "error", err)
	f.waiters.fail(err)
	f.feed.End(err)
	return err
}

// Snapshot implements raft.FSM. It copies only the roots of the state, so Apply is
// hardly delayed, and later changes do not affect the snapshot. It fails if the FSM
// is halted.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.Halted(); err != nil {
		return nil, fmt.Errorf("take a snapshot: %w", err)
	}
	return &snapshot{state: f.view()}, nil
}

// snapshot is a copy of a state that Raft writes to disk.
type snapshot struct{ state *State }

// Persist writes the state to sink and closes it. On an error it cancels sink.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.state.WriteSnapshot(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s *snapshot) Release() {}

// Restore implements raft.FSM. It replaces the whole state, after the snapshot was
// read and checked completely; on an error nothing changes. It closes from. It
// fails if the FSM is halted.
func (f *FSM) Restore(from io.ReadCloser) error {
	defer from.Close() // read only: an error loses nothing
	restore, err := f.PrepareRestore(from)
	if err != nil {
		return err
	}
	return restore()
}

// PrepareRestore reads and checks a snapshot, which takes about ten milliseconds per megabyte.
// It returns a function that replaces the whole state at once. Until that is called, nothing
// changes.
func (f *FSM) PrepareRestore(from io.Reader) (restore func() error, err error) {
	state, err := ReadSnapshot(from)
	if err != nil {
		return nil, err
	}
	return func() error { return f.replace(state) }, nil
}

func (f *FSM) replace(state *State) error {
	if err := f.Halted(); err != nil {
		return fmt.Errorf("restore a snapshot: %w", err)
	}
	index, term, offset := state.index, state.term, state.revisions.offset
	f.mu.Lock()
	f.state = state
	told := f.onApply
	f.mu.Unlock()

	f.logger.Info("restored from snapshot", "index", index, "term", term)
	f.waiters.advance(index)
	for _, fn := range told {
		fn(Change{Index: index, Term: term, Command: command.Noop{}, Result: Result{Index: index, Changed: true},
			Restored: true, offset: offset})
	}
	return nil
}
