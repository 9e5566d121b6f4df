package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// NextDir has the data of a new major version until it becomes the DataDir.
	NextDir = "data.next"
	// DisabledSuffix ends the name of a pg_control whose tables have passed to a new version, as pg_upgrade names it.
	DisabledSuffix = ".old"

	// The directories for the WAL of the two versions, in the place of a linked pg_wal.
	nextWAL, formerWAL = process.OwnPrefix + "next", process.OwnPrefix + "former"
)

// Applied returns the end of the WAL if its last record is the last checkpoint or restartpoint. The files of the
// tables then have all of that WAL.
func (st *Store) Applied() (protocol.Position, error) {
	control, err := wal.ReadControlHead(st.Server.Data())
	if err != nil {
		return protocol.Position{}, err
	}
	end, err := st.WAL.End()
	if err == nil && control.Checkpoint != end.Start() {
		err = fmt.Errorf("the WAL goes on after the last checkpoint at %s, up to %s", wal.FormatLSN(control.Checkpoint),
			wal.FormatLSN(end.LSN))
	}
	return end.Position, err
}

// Furnish gives the NextDir the configuration, keys and certificates of the data, for the servers of pg_upgrade.
func Furnish(home *process.Home) error {
	own, err := readBelongings(home)
	if err != nil {
		return err
	}
	return own.restore(home.Path(NextDir), home.Account())
}

// Succession describes the change to the NextDir. The names are those of files in the Home.
type Succession struct {
	Bin    string // of the new programs
	Former string // where the old data goes
	Keep   string // a file that goes there too
	Clean  string // a file that ends with the change
}

// Succeed replaces the data and the programs by those of a new version. The server must not run.
func (st *Store) Succeed(ctx context.Context, to Succession) error {
	e, err := succession(st.Server.Home, to)
	if err == nil {
		err = st.Server.Programs().SyncData(ctx, st.Server.Path(NextDir))
	}
	if err != nil {
		return err
	}
	return st.commit(e)
}

// succession returns the exchange that replaces the server's entries of the data directory by those of the NextDir.
// The operator's entries stay where they are, whoever owns them and whatever is mounted there.
func succession(home *process.Home, to Succession) (e exchange, _ error) {
	const versionFile = "PG_VERSION" // it leaves first and comes last, so that no start finds half of the data
	next, former := home.Path(NextDir), home.Path(to.Former)
	empty := filepath.Join(next, process.OwnPrefix+"former")
	old, unread := files.Names(home.Data(), conf.OfServer)
	staged, unlisted := files.Names(next, func(name string) bool { return name != filepath.Base(empty) })
	upgraded, err := process.UpgradedTo(home, to.Bin)
	if err := errors.Join(err, unread, unlisted, home.Account().MakeDir(empty),
		home.Save(process.UpgradedFile+".new", upgraded)); err != nil {
		return e, err
	}
	e.Aside = []move{{empty, former}}
	for _, name := range append([]string{versionFile}, old...) {
		e.Aside = append(e.Aside, move{home.DataPath(name), filepath.Join(former, name)})
	}
	e.Aside = append(e.Aside, move{wal.ControlPath(former), wal.ControlPath(former) + DisabledSuffix},
		move{home.Path(to.Keep), filepath.Join(former, filepath.Base(to.Keep))})
	// The programs change first, so that no start finds the data of another version.
	e.Move = []move{{home.Path(process.UpgradedFile + ".new"), home.Path(process.UpgradedFile)}}
	for _, name := range staged {
		if !conf.OfServer(name) { // a copy from Furnish
			e.Remove = append(e.Remove, filepath.Join(next, name))
		} else if name != versionFile {
			e.Move = append(e.Move, move{filepath.Join(next, name), home.DataPath(name)})
		}
	}
	e.Move = append(e.Move, move{filepath.Join(next, versionFile), home.DataPath(versionFile)})
	for _, name := range []string{NextDir, to.Clean, OriginFile, LedFile, FollowedFile, signalFile, LeftSlotsFile,
		CopiedSlotsFile} {
		e.Clean = append(e.Clean, home.Path(name))
	}
	if place := Links(home.Data())[WalLink]; place != "" {
		err = e.placeWAL(home, place, former)
	}
	return e, err
}

// placeWAL adds the steps that give the NextDir the place of a linked pg_wal. That may be on another file system.
func (e *exchange) placeWAL(home *process.Home, place, former string) error {
	owner, own := home.Account(), filepath.Join(home.Path(NextDir), WalLink)
	staging, aside := filepath.Join(place, nextWAL), filepath.Join(place, formerWAL)
	old, err := contents(home, WalLink, place)
	entries, unread := os.ReadDir(own)
	if err := errors.Join(err, unread, os.RemoveAll(staging), os.RemoveAll(aside), owner.MakeDir(staging),
		owner.MakeDir(aside)); err != nil {
		return err
	}
	for _, name := range old {
		e.Aside = append(e.Aside, move{name, filepath.Join(aside, filepath.Base(name))})
	}
	for _, entry := range entries {
		staged := filepath.Join(staging, entry.Name())
		if entry.IsDir() { // no server has archived or summarized anything yet
			err = owner.MakeDir(staged)
		} else {
			err = owner.CopyFile(filepath.Join(own, entry.Name()), staged)
		}
		if err != nil {
			return err
		}
		e.Move = append(e.Move, move{staged, filepath.Join(place, entry.Name())})
	}
	e.Remove, e.Clean = append(e.Remove, own), append(e.Clean, staging)
	e.Link = append(e.Link, move{home.DataPath(WalLink), place}, move{filepath.Join(former, WalLink), aside})
	return errors.Join(durable.Sync(staging), durable.Sync(place))
}

// LeavePlaces removes what the data that Succeed has replaced still has in tablespaces and beside a linked pg_wal. No
// server can use that any more, and it would turn each rewind into a copy; see SharesPlaces.
func LeavePlaces(home *process.Home, former string) error {
	dir := home.Path(former)
	major := MajorOf(dir) // the operator may have removed the directory
	if major == 0 || major == home.Programs().Major || files.Exists(wal.ControlPath(dir)) {
		return nil
	}
	for link, place := range Links(dir) {
		names, err := files.List(place, fmt.Sprintf("PG_%d_", major), "")
		if link == WalLink && filepath.Base(place) == formerWAL {
			names = []string{place}
		}
		for _, name := range names {
			err = errors.Join(err, os.RemoveAll(name))
		}
		if err != nil {
			return err
		}
		if err := files.Remove(filepath.Join(dir, link)); err != nil { // another database may use the place later
			return err
		}
	}
	return nil
}

// MajorOf returns the major version of a data directory, or 0.
func MajorOf(dir string) int {
	version, _ := os.ReadFile(filepath.Join(dir, "PG_VERSION"))
	return process.Number(strings.TrimSpace(string(version)))
}
