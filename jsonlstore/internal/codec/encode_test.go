package codec

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestEncodingAllocatesNothing checks that encoding allocates only until the buffer is large enough.
func TestEncodingAllocatesNothing(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 600, time.UTC)
	for _, data := range []string{"opaque bytes", `{"KvWrite":{"key":[1,2],"value":[3]}}`,
		`{"RemoveNode":{"node_id":3}}`} {
		l := &raft.Log{Index: 700, Term: 3, Data: []byte(data), Extensions: []byte("x"), AppendedAt: at}
		var buf []byte
		if allocs := testing.AllocsPerRun(100, func() { buf = AppendLine(buf[:0], l, 5, 699) }); allocs != 0 {
			t.Errorf("%s: %v allocations", data, allocs)
		}
	}
}

// TestTimes compares the times in lines with the standard library.
func TestTimes(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	zone := time.FixedZone("", 3*60*60)
	first, last := time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC).Unix(), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC).Unix()
	for i := range 100_000 {
		sec := first + rng.Int64N(last-first+1)
		switch i {
		case 0:
			sec = first
		case 1:
			sec = last
		}
		at := time.Unix(sec, []int64{0, 1, 10, 999_999_999, 120_000_000, rng.Int64N(1e9)}[rng.IntN(6)]).In(zone)
		want := `,"at":"` + at.UTC().Format(time.RFC3339Nano) + `"`
		if got := string(appendTimeField(nil, at)); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	for _, sec := range []int64{first - 1, last + 1} {
		if got, want := string(appendTimeField(nil, time.Unix(sec, 5))), fmt.Sprintf(`,"at":"unix:%d.5"`, sec); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
