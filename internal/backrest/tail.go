package backrest

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	dumpedRecord = regexp.MustCompile(`^rmgr: (\w+) .*? lsn: (\S+), prev (\S+), desc: (.*)`)
	// dropRecord matches what DROP DATABASE and DROP TABLESPACE do before they commit. The former begins with a mark in
	// a shared catalog.
	dropRecord = regexp.MustCompile(`^((Database|Tablespace) DROP|Heap INPLACE.* rel 1664/0/)`)
)

// tail is what the WAL has between the last commit and the end of a replay.
type tail struct {
	from, to   protocol.LSN // the end of the backup, and the first record that was not replayed
	seen       bool         // any record
	whole      bool         // its beginning has been read
	beforeDrop protocol.LSN // the record before the first that drops something; 0: none does
}

// read takes the next line of pg_waldump.
func (w *tail) read(line string) {
	found := dumpedRecord.FindStringSubmatch(line)
	if found == nil {
		return
	}
	w.seen = true
	switch lsn, kind := parseLSN(found[2]), found[1]+" "+found[4]; {
	case lsn >= w.to:
	case lsn < w.from || strings.HasPrefix(kind, "Transaction COMMIT"):
		w.whole, w.beforeDrop = true, 0
	case w.beforeDrop == 0 && dropRecord.MatchString(kind):
		w.beforeDrop = parseLSN(found[3])
	}
}

// beforeDrop returns where a replay to a time should have stopped, or 0 if it has done no harm. PostgreSQL replays up
// to the first commit after that time. If that is the commit of a DROP DATABASE, the files are gone by then.
func (t Tool) beforeDrop(ctx context.Context, p Plan, r replayed, bin, dir string) (stop protocol.LSN, _ error) {
	if p.target.Time.IsZero() {
		return 0, nil
	}
	// A record can go on in the next file, which pg_waldump expects on the same timeline. It ends with 1 at a
	// record that goes on beyond that.
	const dump = `mkdir -p "$0"; trap 'rm -rf "$0"' EXIT; cd "$0"
		pgbackrest archive-get "$2" "$0/$2" >&2; pgbackrest archive-get "$3" "$0/$4" >&2
		"$1"/pg_waldump "$2" "$4" || [ $? = 1 ]`
	seen := false
	for i, file := range slices.Backward(r.files) {
		next := r.files[min(i+1, len(r.files)-1)]
		cmd := t.command(ctx, "sh", "-ec", dump, filepath.Join(dir, "tail"), bin, file, next, file[:8]+next[8:])
		var complaint strings.Builder
		cmd.Env, cmd.Stderr = p.fetching(cmd, dir), &complaint
		w := tail{from: parseLSN(p.backup.LSN.Stop), to: r.lsn}
		if err := eachLine(cmd, &cmd.Stdout, w.read); err != nil {
			return 0, t.failure("archive-get", err, complaint.String())
		}
		if seen = seen || w.seen; w.beforeDrop != 0 {
			stop = w.beforeDrop
		}
		if w.whole {
			break
		}
	}
	if !seen {
		return 0, errors.New("pg_waldump in " + bin + " shows no records")
	}
	return stop, nil
}

// fetching returns the environment of a command with what `pgbackrest archive-get` needs.
func (p Plan) fetching(cmd *exec.Cmd, dir string) []string {
	return append(cmd.Env, "PGBACKREST_LOG_LEVEL_STDERR=error", "PGBACKREST_STANZA="+p.stanza,
		"PGBACKREST_PG1_PATH="+filepath.Join(dir, "data"))
}
