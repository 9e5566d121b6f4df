package mirror

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

type record = aionfiles.Record

func (r *rig) commit(log *aionfiles.Log, id uint64, records ...record) {
	for _, record := range append(records, record{Kind: aionfiles.Commit}) {
		r.Must(log.Append(record.Kind, id, record.Data))
	}
}

func row(table, tuple uint64, values ...string) record {
	return record{Kind: aionfiles.Row, Data: aionfiles.Tuple(table, tuple, values...)}
}

func columns(kind byte, table uint64, ids ...uint64) record {
	return record{Kind: kind, Data: aionfiles.Table(table, ids...)}
}

func numbers(kind byte, fields ...uint64) record {
	return record{Kind: kind, Data: aionfiles.Numbers(fields...)}
}

// describe returns the changes of some records, such as "table 1 [1 2]; row 1 [a b]".
func describe(records []record) string {
	var all []string
	for _, r := range records {
		switch r.Kind {
		case aionfiles.Begin, aionfiles.Commit, aionfiles.Checkpoint:
		case aionfiles.Row, aionfiles.RowAlone:
			table, values := aionfiles.ReadTuple(r.Data)
			all = append(all, fmt.Sprint("row ", table, values))
		case aionfiles.CreateTable:
			table, ids := aionfiles.ReadTable(r.Data)
			all = append(all, fmt.Sprint("table ", table, ids))
		case aionfiles.SequenceValue:
			all = append(all, fmt.Sprint("value ", binary.LittleEndian.Uint64(r.Data[8:])))
		case aionfiles.Function, aionfiles.DropFunction, aionfiles.Grant:
			all = append(all, string(r.Data[4:]))
		case aionfiles.Definition, aionfiles.Sequence:
			all = append(all, "descriptor")
		default:
			all = append(all, fmt.Sprintf("kind %d of %d", r.Kind, binary.LittleEndian.Uint64(r.Data)))
		}
	}
	return strings.Join(all, "; ")
}

func (r *rig) changesIn(dir string, l format.Log) string {
	records, err := aionfiles.ReadLog(filepath.Join(dir, l.Dir()))
	r.Must(err)
	return describe(records)
}

// wantEnd checks the last changes that a new server would find in a log.
func (r *rig) wantEnd(l format.Log, want string) {
	r.T.Helper()
	dir := r.T.TempDir()
	_, err := r.mirror.Stage(dir)
	if r.Must(err); !strings.HasSuffix(r.changesIn(dir, l), want) {
		r.T.Fatalf("got %q, want it to end with %q", r.changesIn(dir, l), want)
	}
}

func TestUndoneChangesAreLeftOut(t *testing.T) {
	r := newRig(t)
	write := func(id uint64, value string) { r.Must(r.rows.Append(aionfiles.Row, id, row(1, 1, value).Data)) }
	r.write(r.rows, "B1 B2")
	write(1, "before")
	r.write(r.rows, "B3 A3")
	write(1, "undone")
	write(2, "other")
	r.ship()
	write(1, "undone")
	r.write(r.rows, "B5 A5 B4")
	r.tail.Undo(1, 3, 5)
	write(1, "after")
	r.write(r.rows, "C1 C2")
	r.ship()
	r.wantEnd(format.Rows, "row 1 [before]; row 1 [after]; row 1 [other]")

	r.tail.Undo(4, 6, 7)
	if r.write(r.rows, "W4 C4"); !errors.Is(r.tail.Ship(r.shipping), format.ErrVersion) {
		t.Error("a commit was shipped although the marks of its savepoint are not in the log")
	}
}

func history() [][]record {
	index := record{Kind: aionfiles.CreateIndex, Data: append(aionfiles.Numbers(7, 1), 1)}
	return [][]record{
		{columns(aionfiles.CreateTable, 1, 1, 2, 3), index, row(1, 1, "1", "a", "b"), row(1, 2, "2", "c", "d")},
		{columns(aionfiles.CreateTable, 2, 4), numbers(aionfiles.CreateIndex, 8, 1), row(1, 3, "3", "e", "f")},
		{numbers(aionfiles.DeleteRow, 1, 2), numbers(aionfiles.DropIndex, 8), columns(aionfiles.AlterTable, 1, 1, 3),
			row(1, 4, "4", "g"), row(2, 1, "other")},
	}
}

const rebuilt = "kind 9 of 8; row 2 [other]; kind 7 of 1; table 1 [1 3]; kind 8 of 7; " +
	"row 1 [1 b]; row 1 [3 f]; row 1 [4 g]"

func TestAlteredTableIsWrittenAgain(t *testing.T) {
	for _, checkpoint := range []bool{false, true} {
		r, steps := newRig(t), history()
		r.shipping.QuietBytes = func(Summary) int64 { return 1 }
		r.commit(r.rows, 1, steps[0]...)
		if r.ship(); checkpoint {
			scratch := filepath.Join(t.TempDir(), "scratch")
			r.Must(r.mirror.Checkpoint(scratch, func() error {
				return os.WriteFile(filepath.Join(scratch, format.Snapshot), aionfiles.Snapshot(1, steps[0]...), 0o600)
			}, func(*Schema) error { return nil }))
		}
		r.commit(r.rows, 2, steps[1]...)
		r.commit(r.rows, 3, steps[2]...)
		r.ship()
		if got := r.changesIn(string(r.mirror.files), format.Rows); !strings.HasSuffix(got, rebuilt) {
			t.Errorf("checkpoint %v: %s", checkpoint, got)
		}
	}
}

// shipRaw adds records to the mirror unchanged, as the release 1d1b5c9 does.
func (r *rig) shipRaw(lsn *uint64, id uint64, records ...record) {
	raw := round{out: r.shipping.Append, segment: r.mirror.Summary().segment}
	for _, record := range records {
		*lsn++
		record.LSN, record.Transaction = *lsn, id
		r.Must(raw.record(format.Rows, 1, record.Encode(), false))
	}
	r.Must(raw.finish())
}

func TestAlteredTableOfAnEarlierRelease(t *testing.T) {
	r := newRig(t)
	r.ship()
	var lsn uint64
	for i, records := range history() {
		r.shipRaw(&lsn, uint64(i+1), append(records, record{Kind: aionfiles.Commit})...)
	}
	r.wantEnd(format.Rows, rebuilt)
	plain := filepath.Join(t.TempDir(), "plain")
	if _, err := r.mirror.WritePlain(plain); err != nil || !strings.HasSuffix(r.changesIn(plain, format.Rows), rebuilt) {
		t.Errorf("released: %s, %v", r.changesIn(plain, format.Rows), err)
	}

	r.shipRaw(&lsn, 4, columns(aionfiles.AlterTable, 1, 1))
	f, err := r.mirror.NewFeed(t.TempDir())
	r.Must(errors.Join(err, f.Step()))
	if r.shipRaw(&lsn, 4, record{Kind: aionfiles.Commit}); !errors.Is(f.Step(), ErrOutdated) {
		t.Error("a standby server gets a descriptor without its rows")
	}
}

func TestRoundWaitsForTheSequenceOfAnInsert(t *testing.T) {
	r := newRig(t)
	r.commit(r.catalog, 1, aionfiles.SerialTable(1)...)
	r.ship()
	insert := func(key string) { r.Must(r.rows.Append(aionfiles.RowAlone, automatic, row(1, 1, key).Data)) }
	looks := 0
	r.shipping.AwaitCommits = func() error {
		if looks++; looks == 3 {
			r.commit(r.catalog, 2, record{Kind: aionfiles.SequenceValue, Data: aionfiles.UsedValue(1, 1)})
		}
		return nil
	}
	insert("1")
	r.ship()
	r.wantEnd(format.Catalog, "value 1")

	insert("2") // the client's own value: no second half comes
	r.ship()
	r.wantEnd(format.Catalog, "value 1")
	r.shipping.AwaitCommits = nil
	insert("2")
	insert("7")
	r.ship()
}

func TestRoundHasAllStepsOfADefinition(t *testing.T) {
	r := newRig(t)
	r.commit(r.catalog, automatic, aionfiles.SerialTable(1)[0])
	r.shipping.AwaitDefinitions = sync.OnceFunc(func() { r.commit(r.rows, automatic, numbers(aionfiles.DropIndex, 5)) })
	r.ship()
	r.wantEnd(format.Rows, "kind 9 of 5")
	r.wantEnd(format.Catalog, "kind 34 of 5; descriptor")
}

func TestCatalogKeepsTheLastValueOfASequence(t *testing.T) {
	r := newRig(t)
	r.commit(r.catalog, 1, aionfiles.SerialTable(1)...)
	for value := range uint64(6) {
		r.commit(r.catalog, 2+value, record{Kind: aionfiles.SequenceValue, Data: aionfiles.UsedValue(1, value)})
		if value == 2 {
			r.commit(r.catalog, 9, numbers(aionfiles.ForgetIndex, 1))
		}
	}
	r.ship()
	plain := filepath.Join(t.TempDir(), "plain")
	_, err := r.mirror.WritePlain(plain)
	const want = "descriptor; descriptor; value 2; kind 34 of 1; value 5"
	if got := r.changesIn(plain, format.Catalog); err != nil || got != want {
		t.Errorf("%s, %v", got, err)
	}
}

func TestCatalogIsShortenedOnlyIfAllIsKnown(t *testing.T) {
	r := newRig(t)
	const kept = `{"name":"g","params":[]}`
	with := func(kind byte, text string) record { return record{Kind: kind, Data: aionfiles.Text("%s", text)} }
	shorten := func() (string, error) {
		r.ship()
		plain := t.TempDir()
		_, err := r.mirror.WritePlain(plain)
		r.Must(err)
		err = ShortenCatalog(t.Context(), plain)
		return r.changesIn(plain, format.Catalog), err
	}
	r.commit(r.catalog, 1, with(aionfiles.Function, `{"name":"f","params":[]}`), with(aionfiles.Function, kept),
		with(aionfiles.DropFunction, "f"))
	if got, err := shorten(); err != nil || got != kept {
		t.Error(got, err)
	}
	r.commit(r.catalog, 2, with(aionfiles.Grant, "later"))
	if got, err := shorten(); err == nil || !strings.HasSuffix(got, kept+"; f; later") {
		t.Error(got, err)
	}
}

func TestIndexOfADroppedConstraintLeavesTheCatalog(t *testing.T) {
	r := newRig(t)
	r.commit(r.rows, 1, numbers(aionfiles.DropIndex, 5), numbers(aionfiles.DropIndex, 6),
		numbers(aionfiles.CreateIndex, 6, 1))
	r.commit(r.catalog, 1, aionfiles.SerialTable(1)[0])
	r.ship()
	if got := r.changesIn(string(r.mirror.files), format.Catalog); got != "kind 34 of 5; descriptor" {
		t.Error(got)
	}
}

func TestOtherOverloadsSurviveADrop(t *testing.T) {
	const number = `{"name":"f","body":"b","params":[{"data_type":"Int"}]}`
	const text = `{"name":"f","body":"b","params":[{"data_type":"Text"}]}`
	const grant = `{"target":{"Function":{"name":{"schema":"public","name":"f"}}}}`
	r := newRig(t)
	with := func(kind byte, text string) record { return record{Kind: kind, Data: aionfiles.Text("%s", text)} }
	r.commit(r.catalog, 1, with(aionfiles.Function, number), with(aionfiles.Function, text), with(aionfiles.Grant, grant))
	r.commit(r.catalog, 2, with(aionfiles.DropFunction, "f"))
	r.shipping.Overloads = func(string) ([]Overload, error) { return []Overload{{[]string{"23"}, "b"}}, nil }
	r.ship()
	r.wantEnd(format.Catalog, "f; "+number+"; "+grant)
	r.shipping.Overloads = nil
	r.commit(r.catalog, 3, with(aionfiles.DropFunction, "f"))
	r.ship()
	r.wantEnd(format.Catalog, grant+"; f")
}
