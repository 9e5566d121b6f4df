package data

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// ExchangeFile exists while directories of the data change places.
const ExchangeFile = "exchange"

// exchange is a change of several directories, which may be on different file systems. It is saved
// before it begins, and completed after a crash.
type exchange struct {
	Remove []string `json:"remove"`          // first
	Aside  []move   `json:"aside,omitempty"` // with Remove: what makes room for a new major version
	Move   []move   `json:"move"`            // second
	Link   []move   `json:"link"`            // third: From becomes a symbolic link to To
	Clean  []string `json:"clean"`           // last: files and empty directories
}

type move struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// do renames a file, unless that is done.
func (m move) do() error {
	if !files.Exists(m.From) {
		return nil
	}
	return files.Rename(m.From, m.To)
}

// commit carries out an exchange. What it puts in place must be durable.
func (st *Store) commit(e exchange) error {
	if err := st.Server.Save(ExchangeFile, e); err != nil {
		return err
	}
	return st.Finish()
}

// Finish completes the exchange that was begun, if there is one.
func (st *Store) Finish() error {
	var e *exchange
	if err := st.Server.Load(ExchangeFile, &e); err != nil || e == nil {
		return err
	}
	st.holding.Update(func(h *Holding) { h.State = min(h.State, LostData) })
	for _, action := range st.actions(*e) {
		if err := action(); err != nil {
			return fmt.Errorf("exchange the directories that %s lists: %w", st.Server.Path(ExchangeFile), err)
		}
	}
	if files.Exists(st.Server.Path(process.UpgradedFile)) { // the programs may have changed with the data
		if _, err := st.Server.Inspect(); err != nil {
			return errors.Join(err, st.reload())
		}
	}
	return st.reload()
}

// actions returns the parts of an exchange. A crash may come between any two, and within a removal.
func (st *Store) actions(e exchange) (all []func() error) {
	for _, path := range e.Remove {
		all = append(all, func() error {
			if !files.Exists(path) {
				return nil
			}
			return errors.Join(os.RemoveAll(path), durable.Sync(filepath.Dir(path)))
		})
	}
	for _, m := range e.Aside {
		all = append(all, m.do)
	}
	e.Remove, e.Aside = nil, nil // the new data will have these names
	all = append(all, func() error { return st.Server.Save(ExchangeFile, e) })
	for _, m := range e.Move {
		all = append(all, m.do)
	}
	for _, l := range e.Link {
		all = append(all, func() error { return files.Remove(l.From) }, func() error {
			return errors.Join(os.Symlink(l.To, l.From), durable.Sync(filepath.Dir(l.From)))
		})
	}
	for _, path := range append(e.Clean, st.Server.Path(ExchangeFile)) {
		all = append(all, func() error { return files.Remove(path) })
	}
	return all
}

// asideSuffix returns the end of the name of what was set aside at a time.
func asideSuffix(now time.Time) string { return "discarded-" + now.UTC().Format("20060102T150405.000") }

// SetAside moves the data to a directory with the time in its name, and leaves the node empty. Its
// tablespaces and its WAL stay on their file systems, so a server can be started on what was set aside.
func (st *Store) SetAside(now time.Time) error {
	if err := errors.Join(st.Finish(), st.Server.StopLeftover()); err != nil {
		return err
	}
	old, suffix := oldData(st.Server.Home), asideSuffix(now)
	aside := st.Server.Path(process.DataDir + "." + suffix)
	own, err := saveBelongings(st.Server.Home)
	if err != nil {
		return err
	}
	if h := st.Look(); h.Origin.From != "" { // the settings of another server need not suit the cluster's data
		maps.DeleteFunc(own.Files, func(name string, _ ownFile) bool { return filepath.Ext(name) == ".conf" })
	}
	e := exchange{
		Move:  []move{{old, aside}, {st.Server.Path(OriginFile + ".new"), st.Server.Path(OriginFile)}},
		Clean: []string{st.Server.Path(rejoinFile), st.Server.Path(HadDataFile), st.Server.Path(LeftSlotsFile)},
	}
	for link, place := range Links(old) {
		names, err := contents(st.Server.Home, link, place)
		if err == nil {
			err = st.Server.Account().MakeDir(filepath.Join(place, process.OwnPrefix+suffix))
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			e.Move = append(e.Move, move{name, filepath.Join(place, process.OwnPrefix+suffix, filepath.Base(name))})
		}
		e.Link = append(e.Link, move{filepath.Join(aside, link), filepath.Join(place, process.OwnPrefix+suffix)})
	}
	if err := errors.Join(st.Server.Save(BelongingsFile, own),
		st.Server.Save(OriginFile+".new", Origin{Discarded: true})); err != nil {
		return err
	}
	if files.Exists(old) {
		st.Server.Log.Warn("setting the data aside; remove it when you no longer need it", "directory", aside)
	}
	return st.commit(e)
}
