package postgres

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// copyLabel is the label of the base backups that the node takes itself.
const copyLabel = "aiondb-ha copy"

// catchUp is how a server with a restored backup starts. It holds for one primary.
type catchUp struct {
	epoch protocol.Epoch
	// until is how far the primary had flushed. That includes every write for which this node has ever counted.
	until protocol.LSN
	// command is the restore_command, limited to the cluster's history. "": there is no archive.
	command string
}

// noteRestore takes the vote from a node whose data somebody has replaced by a base backup. The backup lacks writes
// that the node has confirmed. The only node of a cluster has nobody to catch up with.
func (st *store) noteRestore(q protocol.WriteQuorum) error {
	label, err := os.ReadFile(st.dataPath(labelFile))
	if errors.Is(err, os.ErrNotExist) || slices.Equal(q.Nodes, []protocol.NodeID{st.cfg.NodeID}) {
		return nil
	} else if err != nil {
		return err
	}
	if text := string(label); strings.Contains(text, "\nBACKUP METHOD: pg_rewind\n") ||
		strings.Contains(text, "\nLABEL: "+copyLabel+"\n") {
		return nil
	}
	st.cfg.Logger.Info("the data is a restored backup: this node has no vote until it has caught up with the primary")
	return st.editRejoin(&rejoin{Timeline: unknownTimeline}, func(r *rejoin) { r.Restored, r.Source = true, 0 })
}

// restored reports whether the data is a backup that has not caught up.
func (h holding) restored() bool { return h.rejoin != nil && h.rejoin.Restored }

// prepareCatchUp checks that a restored backup is from the history of a primary, and fetches the files that describe
// that history. It returns nil if the node objects to following.
func (f *follower) prepareCatchUp(t target) (*catchUp, error) {
	source, err := openSource(f.server, t)
	if err != nil {
		return nil, err
	}
	defer source.close()
	primary, err := source.awaitIdentity()
	if err != nil || f.object(f.store.look().objectToReplacing(decide.Rewind, wal.End{}, primary.system)) {
		return nil, err
	}
	control, err := f.server.control(t.current, f.server.path(dataDir))
	if err != nil {
		return nil, err
	}
	w, checkpoint := f.server.wal(), wal.LSNOrZero(control["Latest checkpoint location"])
	timeline, _ := strconv.ParseUint(control["Latest checkpoint's TimeLineID"], 10, 32)
	w.SegmentSize, _ = strconv.ParseUint(control["Bytes per WAL segment"], 10, 32)
	if timeline == 0 || w.SegmentSize == 0 {
		return nil, f.server.damaged(fmt.Errorf("%s is not valid", wal.ControlPath(f.server.path(dataDir))))
	}
	if err := source.fetchHistories(w, protocol.Epoch(timeline)); err != nil {
		return nil, err
	}
	lineage, err := w.Lineage(t.epoch())
	if err != nil {
		return nil, err
	}
	if lineage.EpochAt(checkpoint+1) != protocol.Epoch(timeline) {
		f.object(fmt.Sprintf("it is a backup from %s on timeline %d, which is not in the history of the primary",
			wal.FormatLSN(checkpoint), timeline))
		return nil, nil
	}
	settings, err := f.server.show(t.current, "restore_command")
	return &catchUp{t.epoch(), primary.flushed, limitRestore(settings["restore_command"], w, lineage)}, err
}

// fetchHistories copies the primary's history files from a timeline on. A backup may have none, or those of a fork.
func (s *source) fetchHistories(w wal.Dir, from protocol.Epoch) error {
	if err := w.Owner.MakeDir(w.Path); err != nil {
		return err
	}
	last := s.target.epoch()
	for timeline := max(min(from, last), 2); timeline <= last; timeline++ {
		fields, err := s.query("replication=true", fmt.Sprintf("TIMELINE_HISTORY %d", timeline))
		if err == nil && len(fields) != 2 {
			err = fmt.Errorf("the primary has sent %d fields for the history of timeline %d", len(fields), timeline)
		}
		if err == nil {
			err = w.Owner.WriteFile(w.HistoryFile(timeline), []byte(fields[1]))
		}
		if err != nil && timeline == last { // PostgreSQL needs no other file
			return err
		}
	}
	return nil
}

// limitRestore returns a restore_command that runs command only for the WAL files of a lineage. The archive may also
// have files that a former primary has written after the cluster had left its timeline, and the histories of forks.
// So a timeline ends before the file in which the lineage leaves it: the next timeline's file has those records too.
func limitRestore(command string, w wal.Dir, lineage protocol.Lineage) string {
	if command == "" {
		return ""
	}
	var ranges []string
	var begin protocol.LSN
	for _, s := range lineage {
		ranges = append(ranges, fmt.Sprintf(`{ [ ! %%f \< %s ] && [ %%f \< %s ]; }`,
			filepath.Base(w.File(s.Epoch, begin)), filepath.Base(w.File(s.Epoch, s.End))))
		begin = s.End
	}
	ranges = ranges[max(0, len(ranges)-maxArchiveTimelines):]
	return strings.Join(ranges, " || ") + " || exit 1; " + command
}

// maxArchiveTimelines is for how many of the last timelines a backup can use the archive. Linux limits the length of
// an argument.
const maxArchiveTimelines = 500
