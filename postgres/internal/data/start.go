package data

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Starter starts the server on the data. Only one goroutine at a time may use it.
type Starter struct {
	Server     *process.Server
	Store      *Store
	Tenure     *Tenure
	Configurer *conf.Configurer
	Service    *stream.Service
	Ushered    bool // streams go through the nodes
}

// Start starts the server with what is installed now, and does not wait until it accepts connections.
func (s *Starter) Start(ctx context.Context, l process.Launch) (err error) {
	defer func() {
		if err != nil && ctx.Err() == nil {
			s.Server.Failures.Add(1)
		}
	}()
	if l.Programs, err = s.Server.Inspect(); err != nil {
		return err
	}
	l.Programs.Guard, err = s.Server.InstalledGuard()
	if err := cmp.Or(s.Server.CheckVersion(s.Server.Data()), s.Server.StopLeftover(), err); err != nil {
		return err
	}
	if err := process.CloseToGroup(s.Server.Home); err != nil { // another pod may have mounted the volume
		return err
	}
	if !l.Primary && s.Store.Look().Rejoin == nil {
		if err := s.Store.noteChangesByHand(ctx); err != nil {
			return err
		} else if reason := s.Store.Look().Origin.Foreign; reason != "" {
			return errors.New(s.Server.Keeps(reason, false))
		} else if err := s.Store.WAL.Tidy(l.Unwanted); err != nil {
			return err
		} else if err := s.Store.WAL.BeginTimelines(l.Programs.Account); err != nil {
			return err
		}
	}
	if err := holdSlots(s.Server.Home, l.HoldUpTo); err != nil {
		return err
	}
	l.Names = stream.NewNames(s.Ushered)
	args, err := s.Configurer.Prepare(ctx, &l)
	if err == nil && !l.Primary {
		err = s.prepareReplica(l)
	}
	if err == nil {
		err = errors.Join(l.Programs.Account.KeepPrivate(s.Server.Path(process.RelayDir)), s.Service.Write())
	}
	if err != nil {
		return err
	}
	return s.Server.Spawn(l, args, []string{"PGSERVICEFILE=" + s.Service.Path})
}

// prepareReplica makes the next start one of a replica.
func (s *Starter) prepareReplica(l process.Launch) error {
	if !files.Exists(s.Server.DataPath(process.StandbyFile)) {
		if err := errors.Join(noteLeftSlots(s.Server.Home),
			s.Tenure.Withhold(decide.ReadState{WasPrimary: true}, wal.End{})); err != nil {
			return err
		}
		if err := s.Server.Account().WriteFile(s.Server.DataPath(process.StandbyFile), nil); err != nil {
			return err
		}
	}
	used := l.SyncsSlots() || strings.Contains(l.Configured["shared_preload_libraries"], "pg_failover_slots")
	if !l.KeepsSlots && (!l.KeepsWAL || used) { // a slot that a stream has used would hold up VACUUM
		if err := RemoveMemberSlots(s.Server.Home, true); err != nil {
			return err
		}
	}
	return errors.Join(files.Remove(s.Server.DataPath("recovery.signal")), s.Server.WAL().DropReserved(),
		s.Server.Save(signalFile, signalTime(s.Server.Home)))
}

// LedFile has the last Mark of this node as a primary with a quorum. No other node writes that timeline.
const LedFile = "led"

// Tenure records how far this node has written as primary, and withholds its commits from readers afterwards.
type Tenure struct {
	Home     *process.Home
	WAL      *wal.Tracker
	Withheld atomic.Bool // the conf.UnconfirmedFile exists

	searched [2]protocol.LSN // a part of the WAL that has a commit; owned by Withhold
}

// KeepMarking renews the LedFile until a primacy has ended. safe returns what a write quorum has.
func (t *Tenure) KeepMarking(p *role.Primacy, safe func() protocol.Position) {
	for last, warned := false, false; !last; _ = role.Sleep(p.Current, pace.PollSlow) {
		last = p.Current.Err() != nil
		mark := Mark{Mark: t.WAL.Mark()}
		if mark.Timeline != p.Epoch {
			continue
		} else if confirmed := safe(); confirmed.Timeline == p.Epoch {
			mark.Confirmed = confirmed.LSN
		}
		if err := t.Home.Save(LedFile, mark); err != nil && !warned {
			warned = true
			t.Home.Log.Warn("cannot record how far this primary has written", "error", err)
		}
	}
}

// Mark is the contents of the LedFile.
type Mark struct {
	wal.Mark
	// Confirmed is how far a write quorum has the WAL of that timeline, at least.
	Confirmed protocol.LSN `json:"confirmed,omitempty"`
}

// Withhold makes the guard refuse reads, or ends that, as decide.Withholds says. It must succeed before data that a
// primary has written gets its StandbyFile.
func (t *Tenure) Withhold(o decide.ReadState, end wal.End) error {
	o.Withheld, o.Confirmed = t.Withheld.Load(), func() bool { return t.allConfirmed(end) }
	switch withholds := decide.Withholds(o); {
	case withholds && o.WasPrimary:
		t.Withheld.Store(true)
		return t.Home.Account().WriteFile(t.Home.Path(conf.UnconfirmedFile), nil)
	case withholds || !o.Withheld:
		return nil
	}
	err := files.Remove(t.Home.Path(conf.UnconfirmedFile))
	t.Withheld.Store(err != nil)
	return err
}

// allConfirmed reports whether the WAL ends on this node's own timeline, and a quorum has all commits in it.
func (t *Tenure) allConfirmed(end wal.End) bool {
	var led Mark
	if t.Home.Load(LedFile, &led) != nil || led.Confirmed == 0 || led.Timeline != end.Timeline {
		return false
	}
	asked := [2]protocol.LSN{led.Confirmed, end.LSN}
	if asked == t.searched { // the search may be long
		return false
	}
	all := t.WAL.NoCommitAfter(led.Confirmed, end)
	if !all {
		t.searched = asked
	}
	return all
}

const (
	// LeftSlotsFile lists the slots that no user has made on this replica: those that it had when it was last primary, and
	// the copies.
	LeftSlotsFile = "left-slots"
	// CopiedSlotsFile lists those of them that follow a physical slot of the primary.
	CopiedSlotsFile = "copied-slots"
)

// noteLeftSlots records the slots of a server that was primary.
func noteLeftSlots(home *process.Home) error {
	paths, err := files.List(home.DataPath("pg_replslot"), "", "")
	if err = cmp.Or(err, files.Remove(home.Path(CopiedSlotsFile))); err != nil {
		return err
	}
	var names []string
	for _, path := range paths {
		if name := filepath.Base(path); !strings.HasPrefix(name, stream.MemberPrefix) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return files.Remove(home.Path(LeftSlotsFile))
	}
	return home.Save(LeftSlotsFile, names)
}

// ArchiveSlot keeps the WAL that the archive lacks. It is named like the slot of a member, so that an earlier release
// drops it.
const ArchiveSlot = stream.MemberPrefix + "node_archive"

// RemoveMemberSlots removes the node's slots from a server that does not run. Without this node, or with
// an older release, they would keep all WAL. With forArchive, the ArchiveSlot stays.
func RemoveMemberSlots(home *process.Home, forArchive bool) error {
	paths, err := files.List(home.DataPath("pg_replslot"), stream.MemberPrefix+"node", "")
	paths = slices.DeleteFunc(paths, func(path string) bool { return forArchive && filepath.Base(path) == ArchiveSlot })
	return errors.Join(err, removeSlots(paths))
}

// physicalSlots returns the directories of the slots in a data directory that are certainly physical.
func physicalSlots(data string) []string {
	paths, _ := files.List(filepath.Join(data, "pg_replslot"), "", "")
	return slices.DeleteFunc(paths, func(path string) bool {
		head, err := files.Head(filepath.Join(path, "state"), slotDatabaseAt+4)
		return err != nil || binary.NativeEndian.Uint32(head[slotDatabaseAt:]) != 0
	})
}

func removeSlots(paths []string) (err error) {
	for _, path := range paths {
		// PostgreSQL removes such a directory, and does not start with half a slot. A crash may have left one.
		gone := strings.TrimSuffix(path, ".tmp") + ".tmp"
		if err = errors.Join(err, os.RemoveAll(gone)); path != gone {
			if failed := files.Rename(path, gone); failed != nil {
				return errors.Join(err, failed)
			}
			err = errors.Join(err, os.RemoveAll(gone))
		}
	}
	return err
}
