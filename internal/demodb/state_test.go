package demodb

import (
	"bytes"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

type group struct {
	*handrun.Group[*DB]
	compactBytes int64
}

func newGroup(t *testing.T, voters protocol.NodeID) *group {
	g := &group{}
	g.Group = handrun.New(t, voters, func(id protocol.NodeID, l net.Listener) (*DB, error) {
		return Open(Config{Dir: g.Dir(id), NodeID: id, Listener: l, Dial: g.Dial, Clock: g.Clock,
			KeepAlive: 5 * time.Millisecond, PeerTimeout: 20 * time.Second, CompactBytes: g.compactBytes})
	})
	return g
}

func (g *group) put(id protocol.NodeID, key, value string) replog.Ack {
	g.T.Helper()
	ack, err := g.DBs[id].Put(g.Context(), key, []byte(value))
	g.Must(err)
	return ack
}

// Values and deletions reach a new node and a dump although the log no longer has them.
func TestCompaction(t *testing.T) {
	g := newGroup(t, 1)
	g.compactBytes = 100
	g.Start(1)
	g.Promote(1)
	g.put(1, "binary", "\xff")
	g.put(1, "gone", "v")
	_, err := g.DBs[1].Delete(g.Context(), "gone")
	g.Must(err)
	handrun.Eventually(t, func() string {
		g.put(1, "busy", strings.Repeat("v", 1000))
		if stats, err := jsonlstore.Stat(g.Dir(1)); err != nil || stats.First < 10 {
			return "a compaction"
		}
		return ""
	})
	g.Start(2)
	g.Follow()
	g.Level(1, 2)
	want := g.Position(1)
	g.Stop(1, 2)
	if end, err := End(t.Context(), g.Dir(2)); err != nil || end != want {
		t.Errorf("ends at %v, %v, want %v", end, err, want)
	}
	g.Start(1, 2)
	for id, db := range g.DBs {
		if e, _, err := db.GetStale("binary"); err != nil || string(e.Value) != "\xff" || e.LSN != 2 {
			t.Errorf("node %d: %+v, %v", id, e, err)
		}
		if _, _, err := db.GetStale("gone"); !errors.Is(err, ErrNotFound) {
			t.Errorf("node %d: %v", id, err)
		}
		p, err := db.dump(t.Context(), 3)
		if err != nil || !bytes.HasPrefix(p.lines, []byte(`{"lsn":4,"epoch":1,"key":"gone","deleted":true}`)) {
			t.Errorf("node %d: %.100s, %v", id, p.lines, err)
		}
	}
}

func sampleSnapshot() []byte {
	var b bytes.Buffer
	snapshot{protocol.Lineage{{Epoch: 1, End: 3}}, []*version{{Entry{[]byte("v"), 1, 2}, "k", false}}}.write(&b)
	return b.Bytes()
}

func TestDamagedSnapshot(t *testing.T) {
	text := sampleSnapshot()
	for i := range len(text) - 1 {
		flipped := bytes.Clone(text)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{text[:i], flipped} {
			if _, err := readSnapshot(bytes.NewReader(damaged)); err == nil {
				t.Errorf("accepted: %s", damaged)
			}
		}
	}
}

func FuzzSnapshot(f *testing.F) {
	f.Add(sampleSnapshot())
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := readSnapshot(bytes.NewReader(text))
		if err != nil {
			return
		}
		var again bytes.Buffer
		s.write(&again)
		if got, err := readSnapshot(&again); err != nil || len(got.versions) != len(s.versions) {
			t.Fatalf("%+v, %v, want %+v", got, err, s)
		}
	})
}
