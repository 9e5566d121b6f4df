package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Names in Config.Dir.
const (
	primaryName  = "last-primary-epoch"
	releasedName = "released.json"
)

// ErrNotLastPrimary is wrapped by the error of Release for a node that may lack acknowledged writes.
var ErrNotLastPrimary = errors.New("this node was not the last primary that it knows of")

// Released describes a release or a backup.
type Released struct {
	// To is the data directory for a lone server.
	To       string            `json:"to"`
	Position protocol.Position `json:"position"`
	// Before is where the files went that To had at its adoption; "" if there were none.
	Before string `json:"before,omitempty"`
	// Role is the cluster's own role, which may be dropped.
	Role string `json:"role,omitempty"`
	// Checked means that a server has started from the files in To.
	Checked bool `json:"checked"`
	// LeftOut has a line for each row that Tool.Salvage has left out.
	LeftOut string `json:"left_out,omitempty"`
}

// notePrimary records an epoch of this node for Release. If the note is lost, Release only asks for force.
func notePrimary(dir string, epoch protocol.Epoch) {
	_ = os.WriteFile(filepath.Join(dir, primaryName), fmt.Appendln(nil, uint64(epoch)), 0o600)
}

func checkNotReleased(dir string) error {
	var r Released
	if err := durable.ReadJSON(filepath.Join(dir, releasedName), &r); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("the database of this node was released to %s, which may have newer data: run a lone server "+
		"there, or adopt it into a new cluster whose data directories are empty", r.To)
}

// Release writes the stopped database in dir to a data directory for a lone server. The node keeps its files, and
// does not start again. Without force, the node must have been the primary of the last epoch in its log.
//
// The directory to must have no database, except one that this node has adopted. Release moves that aside. A release
// that was interrupted can be repeated.
//
// Release starts no server, so its result is not Checked. Tool.Release does.
func Release(dir, to string, force bool) (Released, error) {
	return Tool{Force: force}.Release(context.Background(), dir, to)
}

// Release is the function Release with a check by a start. If that fails, the node can start again.
func (t Tool) Release(ctx context.Context, dir, to string) (r Released, err error) {
	dir, r.To = resolve(dir), resolve(to)
	if r.Position, err = End(dir); err != nil || r.Position.LSN == 0 {
		return r, cmp.Or(err, fmt.Errorf("%s has no database of the engine aiondb", dir))
	}
	var epoch protocol.Epoch
	_ = durable.ReadJSON(filepath.Join(dir, primaryName), &epoch) // 0 if it never was primary
	if epoch != r.Position.Timeline && !t.Force {
		return r, fmt.Errorf("%w: its log ends at %v", ErrNotLastPrimary, position.Text(r.Position))
	}
	owner, err := Owner(r.To)
	if err != nil || within(r.To, dir) || owner != dir && (owner != "" || HasDatabase(r.To)) {
		return r, cmp.Or(err, fmt.Errorf("%s already has a database: choose another directory", r.To))
	}
	if err := checkUnused(r.To); err != nil {
		return r, err
	}
	if dry.Run(ctx) {
		r.Checked, err = t.Check(ctx, dir)
		return r, err
	}
	files := mirror.New(dir)
	log, err := replog.Open(replog.Config{Dir: dir, NodeID: 1, Machine: files})
	if err != nil {
		return r, err
	}
	staged := filepath.Join(r.To, ".aiondb-ha-releasing")
	defer func() { err = errors.Join(err, log.Close(), os.RemoveAll(staged)) }()
	if err := os.RemoveAll(staged); err != nil {
		return r, err
	}
	login, err := files.WritePlain(staged)
	if err != nil {
		return r, err
	}
	r.Role = login.User
	if r.Checked, err = t.finishPlain(ctx, staged); err != nil {
		return r, err
	}
	if err := durable.ReplaceJSON(filepath.Join(dir, releasedName), r); err != nil {
		return r, err
	}
	letToolsIn(dir)
	err = r.publish(dir, staged)
	return r, err
}

// publish moves the staged files into place. The marker stays until all are there.
func (r *Released) publish(dir, staged string) error {
	path := filepath.Join(r.To, markerName)
	relative, _ := filepath.Rel(r.To, dir) // both are absolute
	if err := durable.ReplaceJSON(path, marker{Database: relative}); err != nil {
		return err
	}
	before := durable.AsideName(filepath.Join(r.To, "aiondb-ha"), "before")
	for _, name := range slices.Backward(databaseFiles()) {
		if old := filepath.Join(r.To, name); exists(old) {
			r.Before = before
			if err := errors.Join(durable.MkdirAll(before), durable.Rename(old, filepath.Join(before, name))); err != nil {
				return err
			}
		}
	}
	for _, name := range databaseFiles() {
		if err := durable.Rename(filepath.Join(staged, name), filepath.Join(r.To, name)); err != nil {
			return err
		}
	}
	return errors.Join(os.Remove(path), durable.Sync(r.To))
}
