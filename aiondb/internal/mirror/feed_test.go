package mirror

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
)

//test:long
func TestFeedGivesEveryRecordOnce(t *testing.T) {
	r, dir := newRig(t), t.TempDir()
	var want []string
	commit := func(bytes int) {
		id := uint64(len(want) + 1)
		r.commit(r.rows, id, row(id, 1, strings.Repeat("v", bytes)))
		r.commit(r.catalog, id, numbers(aionfiles.ForgetIndex, id))
		r.ship()
		want = append(want, fmt.Sprint("row ", id, []string{strings.Repeat("v", bytes)}))
	}
	commit(1)
	f, err := r.mirror.NewFeed(dir)
	r.Must(err)
	recovered := make(chan string)
	go func() {
		records, err := aionfiles.ReadLog(filepath.Join(dir, format.Rows.Dir()))
		recovered <- fmt.Sprint(describe(records), err)
	}()
	for _, bytes := range []int{1, minPortionBytes, 1, 2 * minPortionBytes} {
		commit(bytes)
		handrun.Eventually(t, func() string {
			r.Must(f.Step())
			return map[bool]string{false: "the server"}[f.Waiting()]
		})
	}
	if f.used != 2 {
		t.Errorf("%d portions, want 2", f.used)
	}
	commit(format.SegmentBytes)
	commit(1)
	pause := func() error { runtime.Gosched(); return nil }
	r.Must(f.CatchUp(pause))
	_, err = f.Finish(pause)
	r.Must(err)
	if got := <-recovered; got != strings.Join(want, "; ")+"<nil>" {
		t.Errorf("the server has read %d bytes of changes, ending with %q", len(got), got[max(0, len(got)-99):])
	}
	log, _ := r.open(dir, format.Rows)
	if catalog := r.changesIn(dir, format.Catalog); log.LSN != 3*7+1 || !strings.HasSuffix(catalog, "of 7") {
		t.Errorf("the server goes on after LSN %d, with the catalog %s", log.LSN, catalog)
	}
}

func TestFeedSkipsNothingThatACheckpointRemoves(t *testing.T) {
	r, scratch := newRig(t), filepath.Join(t.TempDir(), "scratch")
	r.write(r.rows, "W1 C1")
	r.ship()
	f, err := r.mirror.NewFeed(t.TempDir())
	r.Must(err)
	r.shipping.QuietBytes = func(Summary) int64 { return 1 }
	r.write(r.rows, "W2 C2")
	r.ship()
	r.Must(r.mirror.Checkpoint(scratch, func() error {
		return os.WriteFile(filepath.Join(scratch, format.Snapshot), aionfiles.Snapshot(1), 0o600)
	}, func(*Schema) error { return nil }))
	if err := f.Step(); !errors.Is(err, ErrOutdated) {
		t.Error(err)
	}
}
