package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/lab/life"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	lifeClients, lifeCommitPace = 2, 100 * time.Millisecond
	lifeSamplePace              = 500 * time.Millisecond
	// lifeBacklog is how many WAL files an archive that is slow or down lacks when a round begins.
	lifeBacklog = 3

	walPosition = `left(pg_walfile_name(pg_current_wal_insert_lsn()), 8) || ' ' || pg_current_wal_insert_lsn()`
	lifeRows    = `select id || ' ' || major from life`
)

// parsePosition reads a timeline and an LSN in PostgreSQL's notation, with a space between them.
func parsePosition(text string) (protocol.Position, error) {
	var timeline, high, low uint64
	_, err := fmt.Sscanf(text, "%X %X/%X", &timeline, &high, &low)
	return protocol.Position{Timeline: protocol.Epoch(timeline), LSN: protocol.LSN(high<<32 | low)}, err
}

// parseRows reads the answer to lifeRows.
func parseRows(column []string, err error) (life.Rows, error) {
	rows := life.Rows{}
	for _, text := range column {
		var id, major int
		if _, err := fmt.Sscan(text, &id, &major); err != nil {
			return nil, err
		}
		rows[id] = major
	}
	return rows, err
}

// repeatEach calls each function at a pace in a goroutine of its own, until stop or the end of the test.
func (l *living) repeatEach(pace time.Duration, steps ...func()) (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	var running sync.WaitGroup
	for _, step := range steps {
		running.Go(func() {
			for tick := time.Tick(pace); ctx.Err() == nil; <-tick {
				step()
			}
		})
	}
	l.t.Cleanup(running.Wait)
	return func() { cancel(); running.Wait() }
}

// write starts the clients of the proxy.
func (l *living) write() (stop func()) {
	var ids atomic.Int64
	var clients []func()
	for range lifeClients {
		var conn *pgconn.PgConn
		hangUp := func() {
			if conn != nil {
				conn.Conn().Close()
			}
			conn = nil
		}
		l.t.Cleanup(hangUp)
		clients = append(clients, func() {
			ctx, cancel := context.WithTimeout(l.t.Context(), time.Minute)
			defer cancel()
			if conn == nil {
				conn, _ = pgconn.Connect(ctx, "postgres://app:secret@"+l.address+"/postgres")
			} else if !l.commit(ctx, conn, int(ids.Add(1))) {
				hangUp()
			}
		})
	}
	return l.repeatEach(lifeCommitPace, clients...)
}

// commit inserts a row, and records the outcome. One message also asks for the positions, so one server answers both.
func (l *living) commit(ctx context.Context, conn *pgconn.PgConn, id int) bool {
	c := life.Commit{ID: id, Began: l.now()}
	results, err := conn.Exec(ctx, fmt.Sprintf("begin; insert into life values (%d) returning %s; commit; select %[2]s",
		id, walPosition)).ReadAll()
	if c.Ended, c.Acked = l.now(), err == nil; c.Acked {
		var errs [2]error
		c.Before, errs[0] = parsePosition(string(results[1].Rows[0][0]))
		c.After, errs[1] = parsePosition(string(results[3].Rows[0][0]))
		if err := errors.Join(errs[:]...); err != nil {
			l.t.Error(err)
		}
		defer l.acked.Add(1)
	}
	l.note(func(r *life.Record) { r.Commits = append(r.Commits, c) })
	return c.Acked
}

// writesWithin waits for a commit that begins after the call.
func (l *living) writesWithin(d time.Duration) bool {
	before := l.acked.Load()
	return holdsWithin(l.t, d, func() bool { return l.acked.Load() > before+lifeClients })
}

func (l *living) switchWAL() error {
	_, err := l.onPrimary("select pg_switch_wal()")
	return err
}

// fillSegments ends some WAL files with commits in them.
func (l *living) fillSegments() error {
	for range lifeBacklog {
		if !l.writesWithin(postgresPatience) {
			return errors.New("STUCK: the clients of the proxy cannot write")
		}
		if err := l.retry("the end of a WAL file", l.switchWAL); err != nil {
			return err
		}
	}
	return nil
}

// archivedSegment matches the name of a complete WAL file, to which pgBackRest adds a checksum and its compression.
var archivedSegment = regexp.MustCompile(`^[0-9A-F]{24}(-[0-9a-f]{40}(\.\w+)?)?$`)

// watch records the status, and when each WAL file reaches the archive.
func (l *living) watch() (stop func()) {
	seen := map[string]bool{}
	return l.repeatEach(lifeSamplePace, func() {
		_ = filepath.WalkDir(l.tool.archiveDir(), func(path string, _ fs.DirEntry, _ error) error {
			if name := filepath.Base(path); !seen[name] && archivedSegment.MatchString(name) {
				seen[name] = true
				var timeline, high, low uint64
				fmt.Sscanf(name, "%8X%8X%8X", &timeline, &high, &low)
				l.note(func(r *life.Record) {
					r.Segments = append(r.Segments, life.Segment{Timeline: protocol.Epoch(timeline),
						Number: high<<32/r.SegmentBytes + low, Arrived: l.now()})
				})
			}
			return nil
		})
		_, _ = l.sample()
	})
}

// sample records the warnings of the primary, and logs new ones.
func (l *living) sample() (s life.Sample, _ error) {
	status, err := l.primary()
	if err != nil {
		return s, err
	}
	texts := map[string]string{}
	for _, f := range status.Findings {
		// No repair ends these two: the first nodes keep their settings, and an old server cannot copy the slot.
		lasts := f.Code == findings.NodeListOutdated || f.Code == codes.PostgresSlotUnprotected && l.old < failoverSlotsSince
		if f.Severity != protocol.SeverityInfo && !lasts {
			texts[f.Code] = f.Text
		}
	}
	l.note(func(r *life.Record) {
		s = life.Sample{At: l.now(), Codes: slices.Sorted(maps.Keys(texts)), Archive: l.archive}
		var before []string
		if len(r.Samples) > 0 {
			before = r.Samples[len(r.Samples)-1].Codes
		}
		for _, code := range lacking(s.Codes, before) {
			l.logf("  + %s: %s", code, texts[code])
		}
		if over := lacking(before, s.Codes); len(over) > 0 {
			l.logf("  - %v", over)
		}
		r.Samples = append(r.Samples, s)
	})
	return s, nil
}

// readNodes records the rows of each node, and the verdict of pg_amcheck on them and on the catalogs.
func (l *living) readNodes() {
	var end []string
	l.must(l.retry("the rows of the primary", func() (err error) {
		if l.record.Rows, err = parseRows(l.onPrimary(lifeRows)); err == nil {
			end, err = l.onPrimary("select pg_current_wal_flush_lsn()")
		}
		return err
	}))
	for _, n := range l.Nodes() {
		node := life.Node{ID: n.ID}
		l.must(l.retry("the rows of node "+n.ID.String(), func() error {
			behind, err := l.ask(n.ID, "select 1 where pg_is_in_recovery() and pg_last_wal_replay_lsn() < '"+end[0]+"'")
			if err != nil || len(behind) > 0 {
				return errors.Join(fmt.Errorf("it has not replayed the WAL up to %s", end[0]), err)
			}
			node.Rows, err = parseRows(l.ask(n.ID, lifeRows))
			return err
		}))
		if _, err := outputOf(exec.CommandContext(l.t.Context(), l.bins[l.next]+"/pg_amcheck", "-h", n.PostgresDir(),
			"-p", strconv.Itoa(n.PostgresPort()), "-U", "postgres", "--heapallindexed", "postgres")); err != nil {
			node.Amcheck = err.Error()
		}
		l.record.Nodes = append(l.record.Nodes, node)
	}
}
