package postgres

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// stagingDir is where a tablespace or a linked pg_wal is copied to, inside its own place.
const stagingDir = ownPrefix + "new"

// copy copies the data of a primary beside the old data. Only when the copy is durable, it calls cut and
// replaces the old data.
func (st *store) copy(from *source, cut func() error) error {
	st.update(func(h *holding) { h.copy = &failover.CopyProgress{} })
	defer st.update(func(h *holding) { h.copy = nil })
	own, err := st.belongings()
	if err != nil {
		return err
	}
	fresh := st.path(newDataDir)
	args, err := st.stage(from, own)
	if err != nil {
		return err
	}
	backup := st.programs.Command(from.target.current, "pg_basebackup", append(args, "-D", fresh, "-d", from.conninfo,
		"-l", copyLabel, "-c", "fast", "-X", "stream", "--no-sync", "--no-manifest", "--progress")...)
	output := &copyOutput{store: st}
	backup.Stderr = output
	if err := backup.Run(); err != nil {
		return fmt.Errorf("pg_basebackup: %w", process.CommandError(output.rest, err))
	}
	if own, err = st.belongings(); err != nil { // the operator has had hours to edit them
		return err
	}
	if err := own.restore(fresh, st.account); err != nil {
		return err
	}
	if err := st.programs.SyncData(from.target.current, fresh); err != nil {
		return err
	}
	e, err := st.installation()
	if err == nil {
		err = cut()
	}
	if err == nil {
		err = st.commit(e)
	}
	if err != nil {
		return err
	}
	return st.setRejoinSource(0)
}

// stage removes what an earlier copy has left, and returns the options that keep pg_basebackup off the old data.
func (st *store) stage(from *source, own belongings) (args []string, err error) {
	if err := st.checkReplaceable(); err != nil {
		return nil, err
	}
	theirs := map[string]string{}
	maps.Copy(theirs, own.Links) // the best guess if the primary has no connection left for SQL
	fields, _ := from.query("", "SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace")
	for row := range slices.Chunk(fields, 2) {
		if len(row) == 2 && filepath.IsAbs(row[1]) {
			theirs["pg_tblspc/"+row[0]] = row[1]
		}
	}
	ours := slices.Collect(maps.Values(links(st.oldData())))
	escape := strings.NewReplacer("=", `\=`).Replace
	for link, there := range theirs {
		place := cmp.Or(own.Links[link], there)
		if strings.HasPrefix(place, st.path(dataDir)+"/") {
			return nil, fmt.Errorf("the tablespace in %s is inside the data directory: move it elsewhere", place)
		}
		if found, err := st.contents(link, place); err != nil {
			return nil, err
		} else if len(found) > 0 && !slices.Contains(ours, place) {
			return nil, fmt.Errorf("%s is in the way, and is no part of this node's data: move it elsewhere", found[0])
		}
		staging := filepath.Join(place, stagingDir)
		if err := os.RemoveAll(staging); err != nil {
			return nil, err
		}
		if link == walLink {
			args = append(args, "--waldir", staging)
		} else {
			args = append(args, "-T", escape(there)+"="+escape(staging))
		}
	}
	return args, os.RemoveAll(st.path(newDataDir))
}

// checkReplaceable rejects a data directory with files that this node has not identified as its database.
func (st *store) checkReplaceable() error {
	names, err := files.List(st.path(dataDir), "", "")
	if err == nil && len(names) > 0 && st.look().state != hasData {
		return fmt.Errorf("%s has files, but had no database when this node started: move it elsewhere", st.path(dataDir))
	}
	return err
}

// installation returns the exchange that replaces the old data by a complete copy.
func (st *store) installation() (exchange, error) {
	e := exchange{
		Remove: []string{st.path(dataDir), st.path(rewindDir), st.path(commonDir)},
		Move:   []move{{st.path(newDataDir), st.path(dataDir)}},
		Clean:  []string{st.path(originFile), st.path(belongingsFile), st.path(leftSlotsFile)},
	}
	copied := links(st.path(newDataDir))
	for link, place := range links(st.oldData()) {
		old, err := st.contents(link, place)
		if err != nil {
			return e, err
		}
		if !slices.Contains(slices.Collect(maps.Values(copied)), place) {
			e.Remove = append(e.Remove, old...)
		}
	}
	for link, staging := range copied {
		if filepath.Base(staging) != stagingDir {
			continue // a tablespace that stage did not know is in its place already
		}
		place := filepath.Dir(staging)
		names, err := files.List(staging, "", "")
		if err != nil {
			return e, err
		}
		for _, name := range names {
			e.Move = append(e.Move, move{name, filepath.Join(place, filepath.Base(name))})
		}
		e.Link, e.Clean = append(e.Link, move{st.dataPath(link), place}), append(e.Clean, staging)
	}
	return e, st.checkReplaceable()
}

// copyOutput takes the progress from the output of pg_basebackup, and keeps the end of the rest.
type copyOutput struct {
	store *store
	rest  []byte
}

var progressLine = regexp.MustCompile(` *(\d+)/(\d+) kB [^\r\n]*[\r\n]`)

func (o *copyOutput) Write(p []byte) (int, error) {
	o.rest = append(o.rest[max(len(o.rest)-process.MaxLogTail, 0):], p...)
	for _, found := range progressLine.FindAllSubmatch(o.rest, -1) {
		done, total := int64(number(string(found[1]))), int64(number(string(found[2])))
		o.store.update(func(h *holding) { h.copy = &failover.CopyProgress{DoneBytes: done << 10, TotalBytes: total << 10} })
	}
	o.rest = progressLine.ReplaceAll(o.rest, nil)
	return len(p), nil
}
