package major

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// The files of an upgrade in the Home, besides data.NextDir.
const (
	// workDir has what the programs need and write meanwhile.
	workDir = process.OwnPrefix + "upgrade"
	// logDir has their logs after a failure, until the next upgrade.
	logDir = process.OwnPrefix + "upgrade-logs"
	// stagingFile has a staging from the first change outside of the Home until the new data is the node's.
	stagingFile = "upgrading"
)

// manifestFile returns the name of the manifest of a new database.
func manifestFile(system string) string { return filepath.Join(workDir, "manifest-"+system) }

// staging records that new data is being built beside the old.
type staging struct {
	Major int `json:"major"`
	// Places are the tablespaces. None had a directory of that version before.
	Places []string `json:"places"`
	// New is the system identifier of the new data when that is complete and durable.
	New string `json:"new,omitempty"`
}

func loadStaging(home *process.Home) (s staging, _ error) {
	err := home.Load(stagingFile, &s)
	return s, err
}

// versionPrefix begins the name of a version's directory in a tablespace.
func versionPrefix(major int) string { return fmt.Sprintf("PG_%d_", major) }

// tablespaces returns the places of the data's tablespaces by the paths of their links.
func tablespaces(home *process.Home) map[string]string {
	places := data.Links(home.Data())
	delete(places, data.WalLink)
	return places
}

// planStaging returns the staging for a version, or why the data cannot have one.
func planStaging(home *process.Home, major int) (staging, error) {
	places := tablespaces(home)
	all, err := files.List(home.DataPath("pg_tblspc"), "", "")
	if err == nil && len(all) != len(places) {
		err = fmt.Errorf("a tablespace is inside %s: move it elsewhere", home.Data())
	}
	if former := home.Path(formerDir(major)); files.Exists(former) {
		err = fmt.Errorf("%s is in the way: move it elsewhere", former)
	}
	for _, place := range places {
		found, unread := files.List(place, versionPrefix(major), "")
		if err = errors.Join(err, unread); len(found) > 0 {
			err = fmt.Errorf("%s is in the way, and is no part of this node's data: move it elsewhere", found[0])
		}
	}
	return staging{Major: major, Places: slices.Collect(maps.Values(places))}, err
}

// beginStaging records what clearData has to remove.
func beginStaging(home *process.Home, major int) (staging, error) {
	s, err := planStaging(home, major)
	if err != nil {
		return s, err
	}
	return s, home.Save(stagingFile, s)
}

// clearData removes the new data, unless that is the node's by now.
func clearData(home *process.Home) error {
	s, err := loadStaging(home)
	if err != nil {
		return err
	} else if files.Exists(home.Path(data.ExchangeFile)) {
		return fmt.Errorf("the directories that %s lists have not changed places yet", home.Path(data.ExchangeFile))
	}
	if s.New != "" { // a crash must not leave half of it as complete
		if err := home.Save(stagingFile, staging{Major: s.Major, Places: s.Places}); err != nil {
			return err
		}
	}
	err = errors.Join(stopStaged(home), os.RemoveAll(home.Path(data.NextDir)))
	for _, place := range s.Places {
		found, unread := files.List(place, versionPrefix(s.Major), "")
		for _, dir := range found {
			if s.Major != home.Programs().Major {
				err = errors.Join(err, os.RemoveAll(dir))
			}
		}
		err = errors.Join(err, unread)
	}
	if err != nil {
		return err
	}
	return files.Remove(home.Path(stagingFile))
}

// clearAll is clearData with the workDir.
func clearAll(home *process.Home) error {
	if err := clearData(home); err != nil {
		return err
	}
	return os.RemoveAll(home.Path(workDir))
}

// stopStaged ends the servers on the new data. Those of pg_upgrade outlive it.
func stopStaged(home *process.Home) error {
	next := home.Path(data.NextDir)
	for began := time.Now(); files.Exists(next); time.Sleep(pace.PollBusy) {
		pids := process.OfServer(next)
		if len(pids) == 0 {
			break
		} else if waited := time.Since(began); waited > 2*process.KillAfter {
			return fmt.Errorf("the PostgreSQL server on %s does not end: stop it (pid %d)", next, pids[0])
		} else if waited > process.KillAfter {
			process.SignalAll(pids, syscall.SIGKILL)
		} else {
			process.SignalAll(pids, process.ImmediateShutdown)
		}
	}
	var err error
	for _, port := range []int{oldPort, newPort} { // their process may stay a zombie
		err = errors.Join(err, files.Remove(pgwire.SocketPath(home.Path(process.RelayDir), port)+".lock"))
	}
	return err
}

// Repair makes the old data usable after a pg_upgrade, whether that has ended, failed or was killed with its node.
func Repair(s *process.Server) error {
	if !files.Exists(s.Path(stagingFile)) {
		return nil
	}
	control := wal.ControlPath(s.Data())
	err := stopStaged(s.Home)
	if !files.Exists(control) && files.Exists(control+data.DisabledSuffix) {
		err = errors.Join(err, files.Rename(control+data.DisabledSuffix, control))
	}
	return err
}

// shellText matches what pg_upgrade would pass to a shell as more than a path.
var shellText = regexp.MustCompile("[\"'$`\\\\[:cntrl:]]")

// findPrograms returns the programs of an order's version.
func findPrograms(home *process.Home, o upgrade.Order) (process.Programs, error) {
	now, version := home.Programs(), strconv.Itoa(o.Version)
	candidates := []string{o.Programs}
	if o.Programs == "" {
		present := regexp.MustCompile(fmt.Sprintf(`(\D)%d(\D|$)`, now.Major))
		candidates = slices.Compact([]string{present.ReplaceAllString(now.Bin, "${1}"+version+"${2}"),
			"/usr/lib/postgresql/" + version + "/bin", "/usr/pgsql-" + version + "/bin"})
	}
	var reasons []string
	for _, bin := range candidates {
		bin = filepath.Clean(bin)
		var in process.Programs
		err := process.CheckTrusted(bin, o.Programs != "")
		if err == nil {
			in, err = process.Find(bin)
		}
		if in.Account = now.Account; err == nil && in.Major == o.Version {
			return in, nil
		} else if err == nil {
			err = fmt.Errorf("%s has version %d", bin, in.Major)
		} else if errors.Is(err, os.ErrNotExist) {
			err = fmt.Errorf("%s has no server", bin)
		}
		reasons = append(reasons, err.Error())
	}
	return process.Programs{}, fmt.Errorf("cannot use PostgreSQL %d (%s): install it, or name its programs with --pg-bin",
		o.Version, strings.Join(reasons, "; "))
}
