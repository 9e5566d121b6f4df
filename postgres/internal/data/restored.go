package data

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// CopyLabel is the label of the base backups that the node takes itself.
const CopyLabel = "aiondb-ha copy"

// NoteRestore takes the vote from a node whose data somebody has replaced by a base backup. The backup lacks writes
// that the node has confirmed. The only node of a cluster has nobody to catch up with, so it refuses a restore that
// still needs the archive.
func (st *Store) NoteRestore(q protocol.WriteQuorum) error {
	alone := slices.Equal(q.Nodes, []protocol.NodeID{st.Server.Node})
	if alone && files.Exists(st.Server.DataPath("recovery.signal")) {
		return fmt.Errorf("the restore in %s is not finished, and a node would neither read the archive nor stop at a "+
			"recovery target: finish it without the node, and let a new cluster adopt it, see %s. To go on with only the "+
			"WAL in pg_wal, remove recovery.signal", st.Server.Data(), conf.PointInTime)
	}
	label, err := os.ReadFile(st.Server.DataPath(process.LabelFile))
	if errors.Is(err, os.ErrNotExist) || alone {
		return nil
	} else if err != nil {
		return err
	}
	if text := string(label); strings.Contains(text, "\nBACKUP METHOD: pg_rewind\n") ||
		strings.Contains(text, "\nLABEL: "+CopyLabel+"\n") {
		return nil
	}
	st.Server.Log.Info("the data is a restored backup: this node has no vote until it has caught up with the primary")
	return st.editRejoin(&Rejoin{Timeline: UnknownTimeline}, func(r *Rejoin) { r.Restored, r.Source = true, 0 })
}

// Restored reports whether the data is a backup that has not caught up.
func (h Holding) Restored() bool { return h.Rejoin != nil && h.Rejoin.Restored }

// PrepareCatchUp checks that a restored backup is from the history of a primary, and fetches the files that describe
// that history. objection is why the backup must not follow.
func (st *Store) PrepareCatchUp(peers *session.Peers, t role.Target) (_ *process.CatchUp, objection string, _ error) {
	source, err := peers.OpenSource(t)
	if err != nil {
		return nil, "", err
	}
	defer source.Close()
	if objection = st.Look().ObjectToReplacing(decide.Rewind, wal.End{}, source.System); objection != "" {
		return nil, objection, nil
	}
	control, err := st.Server.Control(t.Current, st.Server.Data())
	if err != nil {
		return nil, "", err
	}
	w, checkpoint := st.Server.WAL(), wal.LSNOrZero(control["Latest checkpoint location"])
	timeline, _ := strconv.ParseUint(control["Latest checkpoint's TimeLineID"], 10, 32)
	label, _ := os.ReadFile(st.Server.DataPath(process.LabelFile)) // a server that has started has put it into pg_control
	if at, on := labeledCheckpoint(string(label)); at > checkpoint {
		checkpoint, timeline = at, on
	}
	w.SegmentSize, _ = strconv.ParseUint(control["Bytes per WAL segment"], 10, 32)
	if timeline == 0 || w.SegmentSize == 0 {
		return nil, "", st.Server.Damaged(fmt.Errorf("%s is not valid", wal.ControlPath(st.Server.Data())), true)
	}
	if err := source.FetchHistories(w, protocol.Epoch(timeline)); err != nil {
		return nil, "", err
	}
	lineage, err := w.Lineage(t.Epoch())
	if err != nil {
		return nil, "", err
	}
	if lineage.EpochAt(checkpoint+1) != protocol.Epoch(timeline) {
		return nil, fmt.Sprintf("it is a backup from %s on timeline %d, which is not in the history of the primary",
			wal.FormatLSN(checkpoint), timeline), nil
	}
	command, err := conf.Show(t.Current, st.Server.Home, "restore_command")
	return &process.CatchUp{Epoch: t.Epoch(), Until: source.Flushed, Command: limitRestore(command, w, lineage)}, "", err
}

// labeledCheckpoint returns the checkpoint in a backup_label with its timeline, or zeros. Later versions of pgBackRest
// overwrite the one in pg_control with 0/DEAD, so that no server starts without the label.
func labeledCheckpoint(label string) (protocol.LSN, uint64) {
	m := checkpointLines.FindStringSubmatch(label)
	if m == nil {
		return 0, 0
	}
	timeline, _ := strconv.ParseUint(m[2], 10, 32) // the caller rejects 0
	return wal.LSNOrZero(m[1]), timeline
}

var checkpointLines = regexp.MustCompile(`(?s)\nCHECKPOINT LOCATION: (\S+)\n.*\nSTART TIMELINE: (\d+)\n`)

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
