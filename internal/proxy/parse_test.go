package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"maps"
	"testing"
	"testing/iotest"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// What the proxy accepts as a startup message, it passes on with the same meaning.
func FuzzStartup(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x12\x00\x03\x00\x00user\x00app\x00\x00"))
	f.Add([]byte("\x00\x00\x00\x1b\x00\x03\x00\x02user\x00app\x00_pq_.x\x001\x00\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		body, err := readLoginMessage(bytes.NewReader(data))
		if err != nil || len(body) < 4 {
			return
		}
		start, err := parseStartup(pgproto3.ProtocolVersion30, body[4:])
		if err != nil {
			return
		}
		var again pgproto3.StartupMessage
		check(t, again.Decode(encode(nil, &pgproto3.StartupMessage{ProtocolVersion: start.version,
			Parameters: start.parameters})[4:]))
		if !maps.Equal(again.Parameters, start.parameters) {
			t.Errorf("%q became %q", start.parameters, again.Parameters)
		}
	})
}

// Messages pass unchanged, and no sequence of them makes the flow forget a request that has no answer yet.
func FuzzMessages(f *testing.F) {
	f.Add(encode(nil, &pgproto3.Execute{}, &pgproto3.Sync{}, &pgproto3.CopyDone{}, &pgproto3.Sync{}, &pgproto3.Query{}))
	f.Add(failure(codeShutdown, "x").encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		var passed bytes.Buffer
		var requests flow
		in, out := bufio.NewReaderSize(iotest.HalfReader(bytes.NewReader(data)), 16), bufio.NewWriter(&passed)
		for {
			kind, size, err := peekHeader(in)
			if err != nil || pass(out, in, size) != nil {
				break
			}
			if requests.request(kind); requests.idle() && !bytes.Contains([]byte("dcfH"), []byte{kind}) {
				t.Fatalf("idle after the message %q", kind)
			}
		}
		if out.Flush(); !bytes.HasPrefix(data, passed.Bytes()) {
			t.Errorf("%q became %q", data, passed.Bytes())
		}
		parseReport(data)
	})
}

func FuzzListing(f *testing.F) {
	f.Add("1 s:612e62:c3a9 d:612e63: x:78:")
	f.Fuzz(func(t *testing.T, listing string) {
		items, err := parseListing(listing)
		if err != nil {
			return
		}
		again := "1"
		for _, it := range items {
			if again += fmt.Sprintf(" %s:%x:%x", it.kind, it.name, it.value); it.kind == kindPrepare {
				t.Error("a listing can make the proxy run a statement")
			}
		}
		if !bytes.EqualFold([]byte(again), []byte(listing)) {
			t.Errorf("%q became %q", listing, again)
		}
	})
}

func TestTracker(t *testing.T) {
	var peers [4]peer
	tr, now := newTracker(), time.Now()
	hear := func(node, primary protocol.NodeID, epoch protocol.Epoch, phase api.Phase) {
		tr.hear(&peers[node], api.PrimaryState{Node: node, Primary: primary, Epoch: epoch, Phase: phase, LeftMS: 3000,
			Address: primary.String()}, now)
	}
	expect := func(why, want string) {
		t.Helper()
		if b := tr.believe(now); fmt.Sprint(uint64(b.epoch), " ", b.address, " ", b.phase) != want {
			t.Errorf("%s: got %+v, want %s", why, b, want)
		}
	}
	expect("no news", "0  none")
	hear(2, 1, 5, api.PhaseServing)
	hear(3, 3, 4, api.PhaseServing)
	expect("a deposed primary", "5 1 serving")
	hear(3, 1, 5, api.PhaseNone)
	expect("a node that is cut off", "5 1 serving")
	hear(1, 1, 5, api.PhaseDraining)
	hear(2, 1, 5, api.PhaseServing)
	expect("the primary's own word", "5 1 draining")
	tr.lose(&peers[1])
	expect("a primary that has stopped", "5 1 draining")
	now = now.Add(3*time.Second + switchPatience)
	expect("a handover without an end", "5 1 serving")
	hear(2, 2, 6, api.PhaseNone)
	expect("a promotion", "6 2 none")
	tr.lose(&peers[2])
	tr.lose(&peers[3])
	expect("no API", "6 2 serving")
}

func TestBudget(t *testing.T) {
	var b budget
	now, taken := time.Now(), 0
	for i := range 10 * choresPerSecond {
		if b.take(now.Add(time.Duration(i) * time.Millisecond)) {
			taken++
		}
	}
	if taken != 2*choresPerSecond {
		t.Errorf("%d chores in the first second, want the burst and the rate", taken)
	}
}
