package releases

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/aiondb/aiondb-ha/jsonlstore"
)

// movedToBolt returns the entry that log migrate writes in a directory that also holds the file sign.
func movedToBolt(t *testing.T, sign string, flags ...string) (entry []byte) {
	sh := in(t, t.TempDir())
	sh.write(sign, "")
	store, err := jsonlstore.Open(filepath.Join(sh.dir, "raft"))
	check(t, err)
	check(t, errors.Join(store.StoreLog(&raft.Log{Index: 7, Term: 1, Data: []byte("x"), AppendedAt: time.Unix(1e9, 5)}),
		store.Close()))
	sh.run(binary(t, checkout), append(strings.Fields("log migrate --from jsonl:raft --to boltdb:raft.db"), flags...)...)
	db, err := bbolt.Open(filepath.Join(sh.dir, "raft.db"), 0o600, nil)
	check(t, err)
	defer db.Close()
	check(t, db.View(func(tx *bbolt.Tx) error {
		_, value := tx.Bucket([]byte("logs")).Cursor().First()
		entry = bytes.Clone(value)
		return nil
	}))
	return entry
}

func TestEveryMsgpackReadsTheWayBack(t *testing.T) {
	const whole, timeless = "7 x 2001-09-09T01:46:40.000000005Z", "7 x 0001-01-01T00:00:00Z"
	entries := [][]byte{movedToBolt(t, "db.sqlite"), movedToBolt(t, "app", "--bolt-times", "old"), movedToBolt(t, "app")}
	for decoder, want := range map[string][]string{
		"go-msgpack v0.5.5":    {"unreadable", whole, timeless},
		"go-msgpack v1.1.5":    {whole, "unreadable", timeless},
		"go-msgpack/v2 v2.1.5": {whole, whole, timeless},
	} {
		sh := in(t, t.TempDir(), "GOWORK=off", "GOSUMDB=off")
		sh.write("go.mod", "module readbolt\ngo 1.26\nrequire github.com/hashicorp/"+decoder+"\n")
		program := read(t, "testdata/readbolt/main.go")
		sh.write("main.go", strings.Replace(program, "go-msgpack", strings.Fields(decoder)[0], 1))
		sh.run("go", "build", "-mod=mod")
		for i, entry := range entries {
			cmd := sh.command("./readbolt")
			cmd.Stdin = bytes.NewReader(entry)
			if got, err := cmd.Output(); string(got) != want[i] {
				t.Errorf("%s, entry %d: %q (%v), want %q", decoder, i, got, err, want[i])
			}
		}
	}
}
