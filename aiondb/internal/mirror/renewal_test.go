package mirror

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

// checkpoint does what a server does for CHECKPOINT, and ships a round.
func (r *rig) checkpoint(records ...record) {
	r.Must(r.rows.Append(aionfiles.Checkpoint, 0, nil))
	r.Must(os.WriteFile(r.tail.dir.path(format.Snapshot), aionfiles.Snapshot(r.rows.LSN, records...), 0o600))
	r.ship()
}

// staged returns the rows that a new server would replay.
func (r *rig) staged() string {
	dir := r.T.TempDir()
	_, err := r.mirror.StageTrial(dir)
	r.Must(err)
	return r.changesIn(dir, format.Rows)
}

// renewing returns a rig whose log says something else than the snapshot of the Renewal.
func renewing(t *testing.T, value string) (*rig, *Renewal) {
	r := newRig(t)
	r.commit(r.rows, 1, columns(aionfiles.CreateTable, 1, 1, 2), row(1, 1, "1", "logged"))
	r.ship()
	renewal := r.tail.Renew()
	r.checkpoint(columns(aionfiles.CreateTable, 1, 1, 2), row(1, 1, "1", value), numbers(aionfiles.CreateIndex, 8, 1),
		record{Kind: aionfiles.CreateIndex, Data: append(aionfiles.Numbers(7, 1), 1)}, record{Kind: aionfiles.EdgeIndex})
	r.Must(renewal.Take())
	return r, renewal
}

const (
	logged  = "table 1 [1 2]; row 1 [1 logged]"
	renewed = "kind 7 of 1; table 1 [1 2]; kind 8 of 7; row 1 [1 live]; kind 8 of 8"
)

func TestRenewalHasTheSnapshotAndAllLaterRows(t *testing.T) {
	r, renewal := renewing(t, "live")
	r.commit(r.rows, 2, row(1, 2, "2", "since"))
	r.ship()
	dir := t.TempDir()
	_, err := renewal.Stage(dir, nil)
	if r.Must(err); r.changesIn(dir, format.Rows) != renewed || r.staged() != logged+"; row 1 [2 since]" {
		t.Fatalf("the trial has %q, and the mirror %q", r.changesIn(dir, format.Rows), r.staged())
	}
	renewal.Accept()
	r.commit(r.rows, 3, row(1, 3, "3", "ready"))
	r.ship()
	r.Must(renewal.Close())
	const want = renewed + "; row 1 [2 since]; row 1 [3 ready]"
	if r.reopen(func() {}); r.staged() != want {
		t.Errorf("a server replays %q", r.staged())
	}
	if got := r.changesIn(string(r.mirror.files), format.Rows); got != logged+"; row 1 [2 since]; "+want {
		t.Errorf("an earlier release replays %q", got)
	}
	scratch := filepath.Join(t.TempDir(), "scratch")
	r.Must(r.mirror.Checkpoint(scratch, func() error {
		return os.WriteFile(filepath.Join(scratch, format.Snapshot), aionfiles.Snapshot(1), 0o600)
	}, func(*Schema) error { return nil }))
	if got := r.changesIn(string(r.mirror.files), format.Rows); got != "row 1 [2 since]; row 1 [3 ready]" {
		t.Errorf("after a checkpoint, the log has %q", got)
	}
}

func TestRenewalRebuildsFromItsOwnSnapshot(t *testing.T) {
	r, renewal := renewing(t, "live")
	r.commit(r.rows, 2, columns(aionfiles.AlterTable, 1, 2))
	r.ship()
	renewal.Accept()
	r.ship()
	r.wantEnd(format.Rows, "table 1 [2]; kind 8 of 7; row 1 [live]; kind 8 of 8")
}

func TestRenewalNeedsASnapshotOfAQuietTime(t *testing.T) {
	for name, disturb := range map[string]func(r *rig){
		"a commit before it": func(r *rig) { r.write(r.rows, "W2 C2"); r.checkpoint() },
		"a commit after it":  func(r *rig) { r.checkpoint(); r.write(r.rows, "W2 C2"); r.ship() },
		"an earlier one":     func(*rig) {},
		"one ahead of the round": func(r *rig) {
			r.Must(os.WriteFile(r.tail.dir.path(format.Snapshot), aionfiles.Snapshot(r.rows.LSN+9), 0o600))
		},
	} {
		r := newRig(t)
		r.checkpoint()
		renewal := r.tail.Renew()
		if disturb(r); !errors.Is(renewal.Take(), ErrNotQuiet) || renewal.Close() == nil {
			t.Errorf("%s was not refused", name)
		}
	}
}

// A renewal that breaks off at any of its parts leaves the old rows, and delays no other round.
func TestRenewalIsWholeOrAbsent(t *testing.T) {
	for failing := range 3 {
		r, renewal := renewing(t, strings.Repeat("v", 3*partBytes))
		parts, works := 0, r.shipping.Append
		r.shipping.Append = func(change []byte) error {
			if parts++; parts == failing+1 {
				return io.ErrClosedPipe
			}
			return works(change)
		}
		renewal.Accept()
		r.commit(r.rows, 2, row(1, 2, "2", "ready"))
		r.ship()
		if r.reopen(func() {}); renewal.Close() == nil || r.staged() != logged+"; row 1 [2 ready]" {
			t.Errorf("part %d: %.200s", failing, r.staged())
		}
	}
}

func TestIndexWhoseDropWasUndoneStays(t *testing.T) {
	for _, described := range []bool{false, true} {
		r := newRig(t)
		r.shipping.HasIndex = func(id uint64) (bool, error) { return id == 5, nil }
		r.commit(r.rows, 1, row(1, 1, "kept"), numbers(aionfiles.DropIndex, 5), numbers(aionfiles.DropIndex, 6))
		if r.Must(r.catalog.Append(aionfiles.ForgetIndex, 1, aionfiles.Numbers(6))); described {
			r.commit(r.catalog, 1, aionfiles.SerialTable(1)[0])
		} else {
			r.commit(r.catalog, 1)
		}
		r.ship()
		catalog := r.changesIn(string(r.mirror.files), format.Catalog)
		if r.staged() != "row 1 [kept]; kind 9 of 6" || strings.Contains(catalog, "of 5") {
			t.Errorf("described %v: %s and %s", described, r.staged(), catalog)
		}
	}
}

func TestAuditFindsWhatTheCatalogMisses(t *testing.T) {
	r := newRig(t)
	for id := range 5 {
		r.commit(r.catalog, 1, record{Kind: aionfiles.Definition,
			Data: aionfiles.Text(`{"table_id":%d,"name":{"schema":"s","name":"t"},"columns":[{"column_id":1}]}`, id+1)},
			record{Kind: byte(format.DescribeIndex), Data: aionfiles.Text(`{"index_id":%d,"table_id":%[1]d}`, id+1)})
	}
	r.ship()
	dir := t.TempDir()
	schema, err := r.mirror.StageTrial(dir)
	r.Must(err)
	index := func(id uint64) record { return numbers(aionfiles.CreateIndex, id, id) }
	r.Must(os.WriteFile(filepath.Join(dir, format.Snapshot), aionfiles.Snapshot(1,
		columns(aionfiles.CreateTable, 1, 1), row(1, 1, "a"), columns(aionfiles.CreateTable, 2, 1), row(2, 1, "a", "b"),
		columns(aionfiles.CreateTable, 3, 1), columns(aionfiles.CreateTable, 4, 1, 2), index(1), index(2), index(4)), 0o600))
	faults, err := schema.Audit(dir)
	r.Must(err)
	for table, want := range map[uint64]string{2: "more values", 3: "its index", 4: "other columns", 5: "it has no"} {
		if !strings.Contains(faults[table], want) || faults[1] != "" {
			t.Errorf("table %d: want %q in %v", table, want, faults)
		}
	}
}
