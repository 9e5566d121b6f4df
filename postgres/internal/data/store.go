// Package data owns the data directory of a server. It creates, adopts, rewinds and replaces the data while the server
// is stopped, knows whether the cluster has written it and where its WAL ends, and starts the server on it.
package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sync"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// HadDataFile exists if this node has had data, which a quorum may rely on.
	HadDataFile = "had-data"
	// newDataDir is where data is created or copied to before it becomes DataDir.
	newDataDir = "data.new"
	// rewindDir is DataDir while pg_rewind changes it. If that does not finish, no server can use it.
	rewindDir = "data.rewind"
	// CommonDir has a second link to each WAL file that pg_rewind need not copy, while it runs.
	CommonDir = "wal.rewind"
)

// State tells whether a node has a database.
type State int

const (
	NoData   State = iota // and no quorum relies on any
	LostData              // it has had one
	HasData
)

// Holding describes the data of a node.
type Holding struct {
	State  State
	System string // of the data, or of what a rewind has left of it
	Origin Origin
	Rejoin *Rejoin                // not nil: the data is being replaced
	Copy   *failover.CopyProgress // not nil: a copy is under way
}

// Store owns the data directory of a server: it creates, adopts, rewinds and replaces it. Only one
// goroutine at a time may do any of that.
type Store struct {
	Server      *process.Server
	WAL         *wal.Tracker
	initOptions []string // for initdb

	saving  sync.Mutex // held while the origin or the rejoin changes with its file
	holding role.Shared[Holding]
}

// Open completes what a crash has interrupted, and adopts the data in adopt, unless that is "".
func Open(ctx context.Context, s *process.Server, adopt string, initOptions []string) (*Store, error) {
	st := &Store{Server: s, WAL: wal.NewTracker(s.Data()), initOptions: initOptions}
	if err := errors.Join(st.Finish(), st.reload()); err != nil {
		return nil, err
	}
	if adopt == "" && files.Exists(s.Path(StagedDir)) {
		adopt = s.Path(StagedDir)
	}
	switch h := st.Look(); {
	case adopt == "":
	case h.State == NoData && !h.Origin.Discarded:
		if err := st.adopt(ctx, adopt); err != nil {
			return nil, fmt.Errorf("adopt the data in %s: %w", adopt, err)
		}
	case files.Exists(filepath.Join(adopt, "PG_VERSION")):
		s.Log.Warn("this node has had data, so it leaves the directory to adopt as it is", "directory", adopt)
	}
	if !s.HasData() {
		return st, nil
	}
	if err := s.CheckVersion(s.Data()); err != nil {
		return nil, err
	}
	return st, st.noteChangesByHand(ctx)
}

// Look returns what is known about the data now.
func (st *Store) Look() Holding { return st.holding.Look() }

// reload reads the holding from the files, after directories have moved.
func (st *Store) reload() error {
	st.saving.Lock()
	defer st.saving.Unlock()
	st.WAL.Reset()
	var h Holding
	err := errors.Join(st.Server.Load(OriginFile, &h.Origin), st.Server.Load(rejoinFile, &h.Rejoin))
	switch had := files.Exists(st.Server.Path(HadDataFile)); {
	case st.Server.HasData():
		h.State, h.System = HasData, wal.SystemOf(st.Server.Data())
		if !had { // from now on this node must never count as one without data
			err = errors.Join(err, st.Server.Account().WriteFile(st.Server.Path(HadDataFile), nil))
		}
	case had:
		control, _ := wal.ReadControlHead(st.Server.Path(rewindDir)) // there may be nothing left
		h.State, h.System, h.Origin = LostData, control.System, Origin{}
	}
	st.holding.Set(h)
	return err
}

// Receivers returns the WAL receivers on the data, whoever has started them. It fails while a replica runs that this
// node has not started, because that one can start a receiver at any time. Foreign data has no vote, and is the
// operator's to run.
func (st *Store) Receivers() ([]int, error) {
	data, own := st.Server.Data(), 0
	owner := process.LockOwner(st.Server.DataPath(process.PIDFile))
	if p := st.Server.Current(); p != nil {
		own = p.Cmd.Process.Pid
	}
	switch byHand := owner != 0 && owner != own && process.Serves(owner, data); {
	case byHand && st.Look().Origin.Foreign != "":
		return nil, nil
	case byHand && files.Exists(st.Server.DataPath(process.StandbyFile)):
		return nil, fmt.Errorf("a replica that this node has not started runs on %s: stop it (pid %d)", data, owner)
	}
	return process.OfReceivers(data, own), nil
}

// rejoinFile exists while the data of this node is being replaced, until the new data is consistent.
const rejoinFile = "rejoin"

// Rejoin describes a node whose data is being replaced. It does not count in the write quorum
// until the new data is consistent, see Relay.Follow.
type Rejoin struct {
	// Timeline is the last one of which this node had a record, and for which it may have counted.
	Timeline protocol.Epoch `json:"timeline"`
	// Spare reports that a later timeline is on a quorum without this node. So that quorum has
	// every acknowledged write, and this node can vote without data: the other voters of any
	// majority include a node of that quorum.
	Spare bool `json:"spare"`
	// Source is the epoch of the primary whose data pg_rewind has copied, 0 if the data is a
	// complete copy. The server needs some WAL of that primary before it can answer.
	Source protocol.Epoch `json:"source"`
	// Restored reports that the data is a backup of unknown age. It counts when it has caught up with a primary.
	Restored bool `json:"restored,omitempty"`
}

// UnknownTimeline is the Timeline of a rejoin if data was lost that cannot be read any more. Such
// a node has no vote until it has data again.
const UnknownTimeline protocol.Epoch = math.MaxUint64

// Spare reports whether this node votes without data.
func (h Holding) Spare() bool { return h.Rejoin != nil && h.Rejoin.Spare }

// StartRejoin records that the data is about to be replaced, unless that is recorded already. timeline
// is the last one of which this node has a record.
func (st *Store) StartRejoin(timeline protocol.Epoch) error {
	return st.editRejoin(&Rejoin{Timeline: timeline}, func(*Rejoin) {})
}

// UpdateRejoin gives a node without data a vote when a quorum has the timeline of the primary.
func (st *Store) UpdateRejoin(t role.Target) error {
	if !t.Named() || !t.Established {
		return nil
	}
	return st.editRejoin(nil, func(r *Rejoin) { r.Spare = r.Spare || t.Epoch() > r.Timeline })
}

func (st *Store) setRejoinSource(epoch protocol.Epoch) error {
	return st.editRejoin(nil, func(r *Rejoin) { r.Source, r.Restored = epoch, false })
}

// editRejoin changes what is recorded about a rejoin, durably. If there is none, it starts with first,
// or does nothing if that is nil.
func (st *Store) editRejoin(first *Rejoin, edit func(*Rejoin)) error {
	st.saving.Lock()
	defer st.saving.Unlock()
	before := cmp.Or(st.Look().Rejoin, first)
	if before == nil {
		return nil
	}
	r := *before
	edit(&r)
	if err := st.Server.Save(rejoinFile, r); err != nil {
		return err
	}
	st.holding.Update(func(h *Holding) { h.Rejoin = &r })
	return nil
}

// EndRejoin must succeed before this node counts in the write quorum again, as a replica or as
// the primary. Its data must be consistent.
func (st *Store) EndRejoin() error {
	st.saving.Lock()
	defer st.saving.Unlock()
	if err := files.Remove(st.Server.Path(rejoinFile)); err != nil {
		return err
	}
	st.holding.Update(func(h *Holding) { h.Rejoin = nil })
	return nil
}
