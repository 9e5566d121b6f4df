package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/migrate/boltstore"
)

// BoltDBWith is BoltDB for a program that reads times in the given format; see DetectBoltTimes.
func BoltDBWith(times boltstore.TimeFormat) Kind {
	times = cmp.Or(times, boltstore.OldTimes)
	k := BoltDB()
	k.Open = func(path string) (logstore.Store, error) { return openBolt(path, boltstore.Options{Times: times}) }
	k.OpenFast = func(path string) (logstore.Store, error) {
		s, err := boltstore.Open(path, boltstore.Options{Times: times, NoSync: true})
		if err != nil {
			return nil, err
		}
		// An interrupted copy in another format must start over.
		has, err := s.Times()
		if has != "" && has != times {
			err = fmt.Errorf("its times have the format %s instead of %s", has, times)
		}
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
		return logstore.Checked(s), nil
	}
	return k
}

// DetectBoltTimes chooses the format of times for a log that moves from the path source to a file of
// raft-boltdb at target, and returns the evidence. The directory of a known program decides first, then
// the program's earlier files. Without evidence, the format is boltstore.PortableTimes.
func DetectBoltTimes(source, target string) (times boltstore.TimeFormat, why string) {
	dirs := []string{filepath.Dir(target), source, filepath.Dir(filepath.Clean(source))}
	rqlite := layout{signs: [][]string{rqliteFiles()}}
	if i := slices.IndexFunc(dirs, rqlite.is); i >= 0 {
		return boltstore.NewTimes, dirs[i] + " is a directory of rqlite"
	}
	files := []string{source}
	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir) // what cannot be read is no evidence
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), "raft.db") && !strings.HasSuffix(e.Name(), PartialSuffix) {
				files = append(files, filepath.Join(dir, e.Name()))
			}
		}
	}
	slices.Sort(files)
	for _, file := range slices.Compact(files) {
		switch has := timesIn(file); {
		case has == "" || has == times:
		case times != "":
			return boltstore.PortableTimes, "the files nearby have different formats"
		default:
			times, why = has, "as in "+file
		}
	}
	if times == "" {
		return boltstore.PortableTimes, "the program is unknown"
	}
	return times, why
}

// timesIn returns the format of a file of raft-boltdb, and "" for anything else.
func timesIn(path string) boltstore.TimeFormat {
	s, err := boltstore.Open(path, boltstore.Options{ReadOnly: true})
	if err != nil {
		return ""
	}
	times, err := s.Times()
	if errors.Join(err, s.Close()) != nil {
		return ""
	}
	return times
}
