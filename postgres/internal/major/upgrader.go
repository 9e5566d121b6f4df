// Package major takes the data of a node to a new major version of PostgreSQL. It does the tasks of package upgrade.
//
// The new data is built beside the old, and shares the files of the tables with it as hard links. No server of the new
// version changes those files before the two have changed places, so until then the old data can go on.
package major

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/archive"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/primary"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Upgrader does the tasks of an upgrade, one at a time.
type Upgrader struct {
	Role    *role.State
	Server  *process.Server
	Store   *data.Store
	Archive *archive.Keeper
	Owner   *primary.Owner
	Peers   *session.Peers
	Chores  *session.Session
}

// Do carries out a task.
func (u *Upgrader) Do(ctx context.Context, t upgrade.Task, o upgrade.Order) (r upgrade.Result, err error) {
	switch began := time.Now(); t {
	case upgrade.Rehearse:
		r, err = u.rehearse(ctx, o)
	case upgrade.Seal:
		r.End, err = u.seal(ctx, o)
	case upgrade.Convert:
		if r.New, err = u.convert(ctx, o); err == nil {
			u.Server.Log.Info("converted the data", "version", o.Version, "took", time.Since(began))
		}
	case upgrade.CatchUp:
		err = u.catchUp(ctx, o)
	case upgrade.Link:
		err = u.link(ctx, o)
	case upgrade.Switch:
		err = u.switchOver(ctx, o)
	case upgrade.Finish:
		r.Notes, err = u.finish(ctx, o)
	case upgrade.Undo:
		err = u.undo()
	default:
		err = fmt.Errorf("this node does not know the task %q: upgrade its aiondb-ha", t)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return r, err
}

// seal ends the primacy of a server that has shut down for a handover, so that ResumeWrites does not start it again.
func (u *Upgrader) seal(ctx context.Context, o upgrade.Order) (end protocol.Position, _ error) {
	if err := u.Role.Lock(ctx); err != nil {
		return end, err
	}
	defer u.Role.Unlock()
	if now := u.Role.Look(); now.Primacy == nil || now.Primacy.Epoch != o.Epoch || now.Phase != role.HandingOver {
		return end, fmt.Errorf("epoch %d has ended", o.Epoch)
	}
	end, err := u.Store.Applied()
	if control, _ := wal.ReadControlHead(u.Server.Data()); err != nil || control.State != wal.ShutDown {
		return end, fmt.Errorf("PostgreSQL has not shut down cleanly in time: see %s, and try again with less load",
			u.Server.Path(process.LogFile))
	}
	u.Role.Update(func(cur *role.Standing) { cur.Sealed, cur.Led = end, 0 })
	u.Owner.EndPrimacy(math.MaxUint64)
	return end, nil
}

// Sealed reports whether other nodes must get no WAL from this one. That includes a source that was restarted:
// pg_upgrade has written WAL after the stop, and a replica that had this could no longer be linked.
func (u *Upgrader) Sealed() bool {
	now := u.Role.Look()
	return now.Sealed.LSN != 0 || now.Primacy == nil && files.Exists(u.Server.Path(stagingFile))
}

func (u *Upgrader) unseal() {
	u.Role.Update(func(cur *role.Standing) { cur.Upgrading, cur.Sealed = false, protocol.Position{} })
	u.Role.Wake.Ring()
}

// undo removes the new data, and lets the old data serve.
func (u *Upgrader) undo() error {
	defer u.unseal()
	err := Repair(u.Server)
	if u.Role.Look().Sealed.LSN != 0 { // pg_upgrade may have left a server on it
		err = errors.Join(err, u.Server.StopLeftover())
	}
	return errors.Join(err, clearAll(u.Server.Home))
}

// formerDir returns the name of the directory that has the old data after an upgrade.
func formerDir(version int) string { return fmt.Sprint(process.DataDir, ".before-", version) }

// switchOver makes the new version that of this node. It does nothing if that is so.
func (u *Upgrader) switchOver(ctx context.Context, o upgrade.Order) error {
	if held := u.Store.Look(); held.System == o.Old && !files.Exists(u.Server.Path(data.ExchangeFile)) {
		if err := u.link(ctx, o); err != nil {
			return err
		}
	}
	return u.replace(ctx, o, func(bin string) error {
		if s, err := loadStaging(u.Server.Home); err != nil || s.New != o.New {
			return cmp.Or(err, errStale)
		}
		u.Server.Log.Info("changing to the new major version", "version", o.Version)
		return u.Store.Succeed(ctx, data.Succession{Bin: bin, Former: formerDir(o.Version),
			Keep: manifestFile(o.New), Clean: stagingFile})
	})
}

// replace stops the server, and calls change if this node has the old data. A node without data only changes its
// programs.
func (u *Upgrader) replace(ctx context.Context, o upgrade.Order, change func(bin string) error) error {
	home := u.Server.Home
	if held := u.Store.Look(); held.System != o.Old && (held.State == data.HasData || home.Programs().Major >= o.Version) {
		u.unseal()
		return nil
	}
	in, err := findPrograms(home, o)
	if err == nil {
		err = u.Role.Lock(ctx)
	}
	if err != nil {
		return err
	}
	defer u.Role.Unlock()
	if err := u.Store.Finish(); err != nil {
		return err
	}
	if held := u.Store.Look(); held.System == o.Old {
		if held.Origin.Foreign != "" {
			return errors.New(home.Keeps(held.Origin.Foreign, false))
		}
		u.Role.Update(func(cur *role.Standing) { cur.Cutting, cur.Cuts = math.MaxUint64, cur.Cuts+1 })
		defer u.Role.Update(func(cur *role.Standing) { cur.Cutting, cur.Foreign, cur.Led, cur.Crash = 0, "", 0, nil })
		u.Server.Stop(process.FastShutdown, process.ShutdownLimit)
		if err := u.Server.StopLeftover(); err != nil {
			return err
		} else if err := change(in.Bin); err != nil {
			return err
		}
	}
	defer u.unseal()
	if u.Store.Look().State == data.HasData {
		return nil
	}
	upgraded, err := process.UpgradedTo(home, in.Bin)
	if err == nil {
		err = home.Save(process.UpgradedFile, upgraded)
	}
	if err == nil {
		_, err = home.Inspect()
	}
	return err
}

// finish is switchOver when the new version serves. It returns what is left to do on this machine.
func (u *Upgrader) finish(ctx context.Context, o upgrade.Order) (notes []string, _ error) {
	home := u.Server.Home
	err := u.switchOver(ctx, o)
	if errors.Is(err, errStale) {
		u.Server.Log.Warn("this node copies the new version from the primary", "reason", err)
		notes = append(notes, fmt.Sprintf("this node copies the primary's data, because %s. Its own stays in "+
			"%s.discarded-*, with your files, of which the copy gets only the configuration. When you no longer need the "+
			"old version, remove base and pg_wal there, and %sdiscarded-* in each tablespace",
			err, home.Data(), process.OwnPrefix))
		if err = clearAll(home); err == nil {
			err = u.replace(ctx, o, func(string) error {
				left, err := u.leave(o, process.DataDir)
				if notes = append(notes, left...); err != nil {
					return err
				}
				return u.Store.SetAside(time.Now())
			})
		}
	}
	if err != nil {
		return nil, err
	}
	if former := home.Path(formerDir(o.Version)); files.Exists(former) {
		left, err := u.leave(o, formerDir(o.Version))
		if notes = append(notes, left...); err != nil {
			return nil, err
		}
		notes = append(notes, fmt.Sprintf("no server can use the old files any more. When all nodes have finished, run: "+
			"rm -r %s", files.ShellWord(former)))
	}
	if bin := home.Programs().Bin; bin != home.Bin {
		notes = append(notes, fmt.Sprintf("the node uses %s from now on. If its settings name pg_bin, name that there",
			bin))
	}
	if u.Store.Look().System != o.New { // it is being copied, or has another database
		return notes, nil
	}
	return notes, errors.Join(data.LeavePlaces(home, formerDir(o.Version)), clearAll(home))
}

// leave takes the operator's files out of the old data in a directory of the Home. It returns notes about them, and
// about the slots there.
func (u *Upgrader) leave(o upgrade.Order, dir string) ([]string, error) {
	home := u.Server.Home
	notes, err := rescue(home, dir)
	slots, unread := data.ReadSlots(home.Path(dir))
	if unread != nil {
		notes = append(notes, "more slots may be lost: see "+home.Path(dir+"/pg_replslot"))
	}
	return append(notes, describeLost(unforeseenSlots(home, slots, o, u.Role.Look().Primacy != nil))...), err
}
