package backrest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxComplaints is how many of the server's complaints an error quotes.
const maxComplaints = 6

// Restore restores into "data" in a directory of the tool's user, and leaves that shut down at the target. bin has the
// programs of PostgreSQL. It returns a description of the point that it has reached. It only reads the repository, and
// reuses the files of an attempt that has failed.
func (t Tool) Restore(ctx context.Context, p Plan, bin, dir string) (reached string, _ error) {
	t.Stanza, t.Options = p.stanza, maps.Clone(t.Options)
	t.Options["lock-path"], t.Options["spool-path"] = dir, dir // archive-get would inherit and refuse them as flags
	err := t.copyBack(ctx, p, dir)
	for ; isDamage(err) && len(p.spares) > 0; err = t.copyBack(ctx, p, dir) {
		t.Say("That backup is damaged, so an earlier one follows, with the settings of its time: %v", err)
		p.backup, p.spares = p.spares[0], p.spares[1:]
	}
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(filepath.Join(dir, "scan")) //nolint:errcheck // one segment; see guardTablespaces
	r, err := t.replay(ctx, p, bin, dir)
	for had := ""; r.crowded && r.prepared != had; r, err = t.replay(ctx, p, bin, dir) {
		had = r.prepared // the WAL has raised that limit in the control file meanwhile
	}
	if ctx.Err() != nil {
		return "", errors.New("the restore was interrupted: repeat the command")
	}
	if r.segmentBytes == 0 {
		return "", err
	} else if err = cmp.Or(p.judge(r), err); err != nil {
		return "", fmt.Errorf("the restore has not reached %s: %w\nIt got to %s.\n%s", p.target, err, r,
			t.Options.redact(strings.Join(r.complaints, "\n")))
	}
	if stop, err := t.beforeDrop(ctx, p, r, bin, dir); err != nil {
		t.Say("Cannot tell whether a DROP DATABASE just after the target has taken effect, so check that: %v", err)
	} else if stop != 0 {
		t.Say("The next transaction may have dropped a database or a tablespace, so the restore must stop before it begins.")
		p.target.Time, p.target.LSN = time.Time{}, stop
		if err := t.clearClaimed(ctx, dir); err != nil {
			return "", err
		}
		return t.Restore(ctx, p, bin, dir)
	}
	if err := t.checkDatabases(ctx, bin, dir); err != nil && ctx.Err() == nil {
		return "", fmt.Errorf("the restore has reached %s, but %w\nThe data is kept. To accept it as it is, replace "+
			"--restore and its flags with --adopt %s, and then drop each invalid database", r, err,
			filepath.Join(dir, "data"))
	}
	return r.String(), ctx.Err()
}

// copyBack restores the files of the plan's backup.
func (t Tool) copyBack(ctx context.Context, p Plan, dir string) error {
	data, timeline := filepath.Join(dir, "data"), strconv.FormatUint(uint64(p.timeline), 10)
	t.Say("Restoring %s.", p)
	if timelineOf(p.backup.Archive.Start) == p.timeline { // which needs no history file
		timeline = "current"
	}
	// The original places of tablespaces may belong to a server that runs.
	args := []string{"--pg1-path=" + data, "--set=" + p.backup.Label, "--target-timeline=" + timeline,
		"--archive-mode=off", "--tablespace-map-all=" + filepath.Join(dir, "tablespaces")}
	if _, err := os.Stat(data); err == nil {
		args = append(args, "--delta")
	}
	// Another server may have come to the directories of an earlier attempt.
	if err := os.Remove(filepath.Join(dir, "claimed")); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return t.copy(ctx, "restore", args...)
}

// isDamage reports whether pgBackRest has failed because of a file in the repository.
func isDamage(err error) bool {
	const checksum, format, unreadable, missing, cipher = 26, 29, 42, 55, 95
	exit, is := errors.AsType[*exec.ExitError](err)
	return is && slices.Contains([]int{checksum, format, unreadable, missing, cipher}, exit.ExitCode())
}

// replayed is what the log of a server tells about its recovery.
type replayed struct {
	segmentBytes uint64
	file         string       // the last one from the archive
	lsn          protocol.LSN // of the last record; 0: the replay has not ended
	commit       string       // the time of the last one
	stopped      bool         // at a target
	promoted     bool
	files        []string // all from the archive, in order
	prepared     string   // the server's max_prepared_transactions
	crowded      bool     // that was too low
	complaints   []string
}

var (
	controlFields = regexp.MustCompile(`(?s)max_prepared_xacts setting: *(\d+).*Bytes per WAL segment: *(\d+)`)
	logLine       = regexp.MustCompile(`^LOG:  (?:restored log file "([0-9A-F]{24})"|redo done at (\S+)|` +
		`last completed transaction was at log time (.*)|(recovery stopping)|(database system is ready to accept conn))`)
	complaint = regexp.MustCompile(`(FATAL|PANIC|ERROR|DETAIL|HINT): |^postgres: |^LOG:  (could not|invalid|unrecog)`)
)

func (r *replayed) read(line string) {
	if found := logLine.FindStringSubmatch(line); found != nil {
		if found[1] > r.file {
			r.files = append(r.files, found[1])
		}
		r.file, r.lsn, r.commit = max(r.file, found[1]), max(r.lsn, parseLSN(found[2])), cmp.Or(found[3], r.commit)
		r.stopped, r.promoted = r.stopped || found[4] != "", r.promoted || found[5] != ""
	} else if complaint.MatchString(line) && !strings.Contains(line, "worker") { // the replay allows none
		r.crowded = r.crowded || strings.Contains(line, "maximum number of prepared transactions reached")
		r.complaints = append(r.complaints[max(len(r.complaints)+1-maxComplaints, 0):], line)
	}
}

// String describes the point that the recovery has reached.
func (r replayed) String() string {
	if r.lsn == 0 {
		return cmp.Or(r.file, "no WAL file")
	}
	return fmt.Sprintf("%s on timeline %d (last commit: %s)", formatLSN(r.lsn), uint64(timelineOf(r.file)),
		cmp.Or(r.commit, "before the backup"))
}

// isolated returns the arguments for a server on the restored data that admits no client, archives nothing, and starts
// no subscription.
func isolated(dir string) []string {
	data := filepath.Join(dir, "data")
	args := []string{"-D", data, "--data_directory=" + data, "--hba_file=" + filepath.Join(dir, "hba"),
		"--ident_file=" + os.DevNull, "--unix_socket_directories=" + dir, "--external_pid_file=" + dir + "/pid"}
	for _, setting := range strings.Fields(`listen_addresses= ssl=off hot_standby=off archive_mode=off
		archive_cleanup_command= recovery_end_command= max_worker_processes=0 autovacuum=off synchronous_standby_names=
		restart_after_crash=off logging_collector=off log_destination=stderr log_line_prefix= log_min_messages=warning
		log_error_verbosity=default lc_messages=C recovery_prefetch=off recovery_min_apply_delay=0
		recovery_target_action=promote recovery_target_inclusive=on recovery_target= recovery_target_name=
		recovery_target_xid= recovery_target_time= recovery_target_lsn=`) {
		args = append(args, "--"+setting)
	}
	return args
}

// replay runs a server on the restored data until it is promoted.
func (t Tool) replay(ctx context.Context, p Plan, bin, dir string) (r replayed, _ error) {
	// Debian keeps the configuration outside of the data, and so outside of the backup.
	out, err := t.command(ctx, "sh", "-ec", `cd "$0"; touch data/postgresql.conf; echo local all all reject >hba
		rm -rf scan; "$1"/pg_waldump -V; "$1"/pg_controldata data`, dir, bin).CombinedOutput()
	control := controlFields.FindStringSubmatch(string(out))
	if err != nil || control == nil {
		return r, errors.Join(fmt.Errorf("cannot read the restored data: %s", out), err)
	}
	r.segmentBytes, _ = strconv.ParseUint(control[2], 10, 64) // it has matched
	r.prepared = control[1]
	args := append(isolated(dir), "--restore_command="+p.restoreCommand(), "--max_prepared_transactions="+r.prepared)
	if target := p.target; target.LSN != 0 {
		args = append(args, "--recovery_target_lsn="+formatLSN(target.LSN))
	} else if !target.isEnd() {
		args = append(args, "--recovery_target_time="+target.Time.UTC().Format(timeLayout))
	}
	server, progress := t.command(ctx, filepath.Join(bin, "postgres"), args...), t.progress()
	server.Env = append(p.fetching(server, dir), "GUARD="+guardTablespaces, "GUARD_BIN="+bin)
	err = eachLine(server, &server.Stderr, func(line string) {
		before := r
		if r.read(line); r.promoted && !before.promoted {
			_ = server.Process.Signal(os.Interrupt) // its exit status tells if it has ended already
		} else if r.file != before.file {
			progress("Replaying: %s", r.file)
		}
	})
	return r, err
}

// restoreCommand returns a restore_command that does not ask for the history files of the epochs that a recovery has
// skipped. PostgreSQL tries all thousand, which takes minutes with S3.
func (p Plan) restoreCommand() (command string) {
	for i, s := range p.lineage[1:] {
		if parent := p.lineage[i].Epoch; s.Epoch > parent+archiving.MaxFilled {
			command += fmt.Sprintf(`[ %%f \> %08X.history ] && [ %%f \< %08X ] && exit 1; `, uint64(parent), uint64(s.Epoch))
		}
	}
	return "case %f in *.history) " + command + `exec pgbackrest archive-get %f "%p" ;; esac; ` +
		`pgbackrest archive-get %f "%p" || exit; sh -ec "$GUARD" guard "$GUARD_BIN" %f "%p" || exit 255`
}

// judge returns why a recovery has missed its target. PostgreSQL takes a file that it cannot fetch for the end of the
// archive, or goes on with the file of an abandoned timeline.
func (p Plan) judge(r replayed) error {
	timeline := timelineOf(r.file)
	// A timeline without files has left its parent in a file that was still being written.
	afterNext := protocol.LSN(field(r.file, 1)<<32 + (field(r.file, 2)+2)*r.segmentBytes)
	complete := r.file >= p.last && p.lineage.EpochAt(afterNext) == p.timeline
	accept := fmt.Sprintf("or accept the point below with --to %s", formatLSN(r.lsn))
	switch {
	case r.lsn == 0:
	case p.lineage.EpochAt(r.lsn+1) > timeline:
		fork := p.lineage.CommonPrefix(protocol.Lineage{{Epoch: timeline, End: protocol.MaxLSN}})
		return fmt.Errorf("the archive lacks the beginning of the timeline after %d, and has WAL that the cluster "+
			"abandoned. If the cluster runs, wait until it has archived its current WAL file, and repeat the command. "+
			"Otherwise repair the archive, name with --to a point before the last commit that precedes the fork at %s, "+
			"or accept that WAL with --timeline %[1]d", uint64(timeline), formatLSN(fork))
	case !r.stopped && !complete:
		return fmt.Errorf("the archive goes on, but the WAL after the file %s is missing or unreadable: repair it, %s",
			r.file, accept)
	case !r.stopped && !p.target.isEnd():
		return fmt.Errorf("the archive has no commit after the target, so earlier ones may be missing too: for all that "+
			"it has, use --timeline %d instead of --to", uint64(p.timeline))
	}
	if !r.promoted {
		return errors.New("PostgreSQL has failed")
	}
	return nil
}
