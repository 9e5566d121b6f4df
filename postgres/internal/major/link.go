package major

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// errStale means that the new data of this node takes a copy.
var errStale = errors.New("its files cannot be linked")

// linkable returns an error unless the files of the tables are those at which the source has stopped.
func (u *Upgrader) linkable(o upgrade.Order) error {
	held := u.Store.Look()
	applied, err := u.Store.Applied()
	switch {
	case held.State != data.HasData || held.Rejoin != nil || held.Origin.Foreign != "":
		return fmt.Errorf("%w: they are not complete, or not the cluster's", errStale)
	case !o.Links(held.System, applied):
		return fmt.Errorf("%w: its WAL ends at %s, and the primary has stopped at %s", errStale, applied, o.End)
	case err != nil:
		return fmt.Errorf("%w: %w", errStale, err)
	}
	return nil
}

// catchUp waits until linkable holds, for as long as the replica receives or replays WAL. The replica goes on serving.
func (u *Upgrader) catchUp(ctx context.Context, o upgrade.Order) error {
	var last string
	for advanced := time.Now(); ; {
		err := u.linkable(o)
		if err == nil || time.Since(advanced) > u.Server.Distances.To().Work() {
			return err
		}
		end, replayed := u.Store.WAL.Last(), protocol.LSN(0)
		if rows, _ := u.Chores.Query(ctx, pace.PatienceBrief, "SELECT pg_last_wal_replay_lsn()"); len(rows) > 0 {
			replayed = wal.LSNOrZero(rows[0][0])
		}
		if end.Position == o.End && replayed > end.Start() {
			_, _ = u.Chores.Query(ctx, session.Forever, "CHECKPOINT") // linkable sees whether it has worked
			if u.linkable(o) == nil {
				return nil
			}
		}
		now, busy := fmt.Sprint(end.Position, replayed), false
		if end.Position == o.End && replayed <= end.Start() && u.Server.Running() { // one record can take long
			work := process.ReplayWork(u.Server.Data())
			now, busy = now+work, work == ""
		}
		if now != last || busy {
			last, advanced = now, time.Now()
		}
		if err := role.Sleep(ctx, pace.PollBusy); err != nil {
			return err
		}
	}
}

// link builds the new data of a replica beside the old, unless that is done.
func (u *Upgrader) link(ctx context.Context, o upgrade.Order) error {
	home, began := u.Server.Home, time.Now()
	if s, err := loadStaging(home); err != nil || s.New == o.New {
		return err
	}
	if err := u.catchUp(ctx, o); err != nil {
		return err
	}
	manifest, err := u.fetch(ctx, o)
	if err != nil {
		return err
	}
	defer manifest.Close()
	if err := u.Role.Lock(ctx); err != nil { // nothing replaces the data meanwhile
		return err
	}
	defer u.Role.Unlock()
	if err := clearData(home); err != nil {
		return err
	}
	s, err := beginStaging(home, o.Version)
	if err != nil {
		return err
	}
	next := home.Path(data.NextDir)
	if err := applyManifest(home, o.Version, bufio.NewReader(manifest)); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: %w", errStale, err)
	} else if err != nil {
		return fmt.Errorf("build the new data: %w", err)
	}
	if s.New = wal.SystemOf(next); s.New != o.New {
		return fmt.Errorf("another node has sent the database %s instead of %s", s.New, o.New)
	}
	if err := tryLinked(ctx, home, o); err != nil {
		return err
	}
	if err := errors.Join(u.linkable(o), home.Account().WriteUnsynced(filepath.Join(next, process.StandbyFile), nil),
		home.Programs().SyncData(ctx, next)); err != nil {
		return err
	}
	u.Server.Log.Info("linked the data of the new version", "version", o.Version, "took", time.Since(began))
	return home.Save(stagingFile, s)
}

// tryLinked returns why the new data of a replica would not work. The rehearsal may be long past, or may not have
// included this node.
func tryLinked(ctx context.Context, home *process.Home, o upgrade.Order) error {
	b, err := newBench(home, o)
	if err != nil {
		return err
	}
	old, next, err := b.controls(ctx)
	if err := errors.Join(err, checkFormat(old, next)); err != nil {
		return err
	}
	return b.tryDirectory(ctx)
}

// fetch stores the manifest from the first node that has it, and returns that file. The source is asked first.
func (u *Upgrader) fetch(ctx context.Context, o upgrade.Order) (*os.File, error) {
	home := u.Server.Home
	path := home.Path(manifestFile(o.New))
	if err := errors.Join(home.Account().MakeDir(home.Path(workDir)), files.Remove(path)); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	var failures error
	lost := false // a node that has had the manifest lacks it now
	asked := map[protocol.NodeID]bool{home.Node: true}
	for _, n := range append([]upgrade.Node{{ID: o.Source, Stage: upgrade.Ready}}, o.Nodes...) {
		if asked[n.ID] || u.Peers.DialNode == nil {
			continue
		}
		asked[n.ID] = true
		if err = u.download(ctx, n.ID, o.New, file); err == nil {
			return file, nil
		}
		failures = errors.Join(failures, fmt.Errorf("node %s: %w", n.ID, err))
		lost = lost || errors.Is(err, stream.ErrNoParcel) && (n.Stage == upgrade.Ready || n.Stage == upgrade.Finished)
	}
	err = fmt.Errorf("no node sends the list of the new files: %s", strings.ReplaceAll(fmt.Sprint(failures), "\n", "; "))
	if lost || failures == nil {
		err = fmt.Errorf("%w: %w", errStale, err)
	}
	return nil, errors.Join(err, file.Close())
}

// download replaces the contents of a file by the manifest of another node.
func (u *Upgrader) download(ctx context.Context, from protocol.NodeID, system string, file *os.File) error {
	d := u.Server.Distances.To(from)
	dialing, cancel := context.WithTimeout(ctx, d.Work())
	defer cancel()
	if err := file.Truncate(0); err != nil {
		return err
	}
	usher, err := u.Peers.DialNode(dialing, from)
	if err != nil {
		return err
	}
	return stream.FetchParcel(ctx, usher, system, d.Work(), io.NewOffsetWriter(file, 0))
}

var systemIdentifier = regexp.MustCompile(`^\d{1,20}$`)

// Manifest opens the complete manifest of a new database for another node. It returns nil if this node has none.
func (u *Upgrader) Manifest(system string) *os.File {
	home := u.Server.Home
	if !systemIdentifier.MatchString(system) {
		return nil
	}
	root, err := os.OpenRoot(home.Dir) // this process may be root
	if err != nil {
		return nil
	}
	defer func() { _ = root.Close() }()
	if s, _ := loadStaging(home); s.New == system {
		if file, err := root.Open(manifestFile(system)); err == nil {
			return file
		}
	}
	kept, _ := fs.Glob(root.FS(), process.DataDir+".before-*/"+filepath.Base(manifestFile(system))) // the pattern is valid
	for _, name := range kept {
		if file, err := root.Open(name); err == nil {
			return file
		}
	}
	return nil
}
