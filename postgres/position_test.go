package postgres

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// The reader agrees with PostgreSQL about real WAL: long records, a switch, and a record that a crash has cut.
func TestWALReaderAgreesWithServer(t *testing.T) {
	c := emptyCluster(t)
	c.nodes = append(c.nodes, c.open(1, nil))
	c.promote(2, 1)
	db := c.nodes[0]
	c.must(1, "CHECKPOINT") // that of the promotion could end in the file that is removed below
	const flushed = "SELECT pg_current_wal_flush_lsn()"
	message := func(size int) string { return fmt.Sprintf("pg_logical_emit_message(true, '', repeat('x', %d))", size) }
	for _, call := range []string{message(1), message(9000), "pg_switch_wal()", message(5 << 20)} {
		c.must(1, "SET synchronous_commit = local; SELECT "+call)
		c.until("the same end after "+call, func() error { // the server may write in between
			end, err := End(t.Context(), db.server.Dir)
			if want := wal.LSNOrZero(c.must(1, flushed)[0][0]); err == nil && (end.LSN != want || c.position(1) != end) {
				err = fmt.Errorf("%v instead of %d", end, want)
			}
			return err
		})
	}
	last := c.position(1)
	c.kill(1)
	dir := db.server.Data()
	w, err := wal.Open(dir)
	check(t, errors.Join(err, db.server.StopLeftover(), os.Remove(w.File(2, last.LSN))))
	tracker := wal.NewTracker(dir)
	cut, err := tracker.End()
	check(t, errors.Join(err, files.Remove(db.server.DataPath(process.StandbyFile))))
	check(t, data.Alone(c.within(), db.server.Home, dir, ""))
	// Up to this limit the tracker can only find the checkpoint by reading on from the last page before it.
	control, _ := wal.ReadControlHead(dir)
	before, err := tracker.Flushed(2, control.Checkpoint)
	if err != nil || before.Position != cut.Position && before.LSN != control.Checkpoint || cut.LSN >= last.LSN {
		t.Errorf("the WAL was cut at %v, and ends before the checkpoint at %v, %v", cut, before, err)
	}
	if _, err := tracker.End(); err != nil || tracker.Mark().Start != control.Checkpoint {
		t.Errorf("the reader does not get from %v to the checkpoint at %d: %v", cut, control.Checkpoint, err)
	}
}
