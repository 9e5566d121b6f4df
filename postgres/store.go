package postgres

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// hadDataFile exists if this node has had data, which a quorum may rely on.
	hadDataFile = "had-data"
	// newDataDir is where data is created or copied to before it becomes dataDir.
	newDataDir = "data.new"
	// rewindDir is dataDir while pg_rewind changes it. If that does not finish, no server can use it.
	rewindDir = "data.rewind"
	// commonDir has a second link to each WAL file that pg_rewind need not copy, while it runs.
	commonDir = "wal.rewind"
)

// dataState tells whether a node has a database.
type dataState int

const (
	noData   dataState = iota // and no quorum relies on any
	lostData                  // it has had one
	hasData
)

// holding describes the data of a node.
type holding struct {
	state  dataState
	system string // of the data, or of what a rewind has left of it
	origin origin
	rejoin *rejoin                // not nil: the data is being replaced
	copy   *failover.CopyProgress // not nil: a copy is under way
}

// store owns the data directory of a server: it creates, adopts, rewinds and replaces it. Only one
// goroutine at a time may do any of that.
type store struct {
	*server
	wal *wal.Tracker

	saving  sync.Mutex // held while the origin or the rejoin changes with its file
	guard   sync.Mutex
	holding holding
}

// openStore completes what a crash has interrupted, and adopts the data that the configuration names.
func openStore(ctx context.Context, s *server) (*store, error) {
	st := &store{server: s, wal: wal.NewTracker(s.path(dataDir))}
	if err := errors.Join(st.finish(), st.reload()); err != nil {
		return nil, err
	}
	switch h := st.look(); {
	case s.cfg.Adopt == "":
	case h.state == noData && !h.origin.Discarded:
		if err := st.adopt(ctx); err != nil {
			return nil, fmt.Errorf("adopt the data in %s: %w", s.cfg.Adopt, err)
		}
	case files.Exists(filepath.Join(s.cfg.Adopt, "PG_VERSION")):
		s.cfg.Logger.Warn("this node has had data, so it leaves the directory to adopt as it is", "directory", s.cfg.Adopt)
	}
	if !s.hasData() {
		return st, nil
	}
	if err := s.checkVersion(s.path(dataDir)); err != nil {
		return nil, err
	}
	return st, st.noteChangesByHand(ctx)
}

func (st *store) look() holding {
	st.guard.Lock()
	defer st.guard.Unlock()
	return st.holding
}

func (st *store) update(change func(*holding)) {
	st.guard.Lock()
	defer st.guard.Unlock()
	change(&st.holding)
}

// reload reads the holding from the files, after directories have moved.
func (st *store) reload() error {
	st.saving.Lock()
	defer st.saving.Unlock()
	st.wal.Reset()
	var h holding
	err := errors.Join(st.load(originFile, &h.origin), st.load(rejoinFile, &h.rejoin))
	switch had := files.Exists(st.path(hadDataFile)); {
	case st.hasData():
		h.state, h.system = hasData, wal.SystemOf(st.path(dataDir))
		if !had { // from now on this node must never count as one without data
			err = errors.Join(err, st.account.WriteFile(st.path(hadDataFile), nil))
		}
	case had:
		control, _ := wal.ReadControlHead(st.path(rewindDir)) // there may be nothing left
		h.state, h.system, h.origin = lostData, control.System, origin{}
	}
	st.update(func(old *holding) { *old = h })
	return err
}

// startReplica starts the server as a replica. It first removes the files of timelines without records
// that are not wanted.
func (st *store) startReplica(ctx context.Context, l launch, unwanted []protocol.Epoch) error {
	if err := st.postmaster.StopLeftover(); err != nil {
		return err
	}
	if st.look().rejoin == nil {
		if err := st.noteChangesByHand(ctx); err != nil {
			return err
		}
		if reason := st.look().origin.Foreign; reason != "" {
			return errors.New(st.keeps(reason))
		}
		if err := st.wal.Tidy(unwanted); err != nil {
			return err
		}
	}
	return st.start(ctx, l)
}

// receivers returns the WAL receivers on the data, whoever has started them. It fails while a replica runs that this
// node has not started, because that one can start a receiver at any time. Foreign data has no vote, and is the
// operator's to run.
func (st *store) receivers() ([]int, error) {
	data, own := st.path(dataDir), 0
	owner := process.LockOwner(st.dataPath(process.PIDFile))
	if p := st.postmaster.Current(); p != nil {
		own = p.Cmd.Process.Pid
	}
	switch byHand := owner != 0 && owner != own && process.Serves(owner, data); {
	case byHand && st.look().origin.Foreign != "":
		return nil, nil
	case byHand && files.Exists(st.dataPath(standbyFile)):
		return nil, fmt.Errorf("a replica that this node has not started runs on %s: stop it (pid %d)", data, owner)
	}
	return process.OfReceivers(data, own), nil
}
