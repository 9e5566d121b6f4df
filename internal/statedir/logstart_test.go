package statedir

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestGapBeforeTheLogIsRefused(t *testing.T) {
	for snapshot, want := range map[uint64]string{0: "entries 1 to 3", 2: "entries 3 to 3", 3: "", 9: ""} {
		dir := t.TempDir()
		c := Config{Dir: dir, FloorPath: filepath.Join(dir, floorName), Logger: hclog.NewNullLogger()}
		f, err := Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if snapshot > 0 {
			var sink raft.SnapshotSink
			if sink, err = f.Snapshots.Create(1, snapshot, 1, raft.Configuration{}, 1, nil); err == nil {
				err = sink.Close()
			}
		}
		if err := errors.Join(err, f.Log.StoreLog(&raft.Log{Index: 4, Term: 1}), f.Close()); err != nil {
			t.Fatal(err)
		}
		if f, err = Open(t.Context(), c); err == nil {
			err = f.Close()
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("snapshot at %d: %v, want %q", snapshot, err, want)
		}
	}
}
