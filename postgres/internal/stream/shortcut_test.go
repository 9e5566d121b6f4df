package stream

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// someWAL is a replica that lacks the history of timeline 3. It claims a head of a length, and has those bytes.
type someWAL struct {
	length protocol.LSN
	bytes  []byte
}

func (someWAL) Lacks(protocol.Epoch) []protocol.Epoch { return []protocol.Epoch{3} }
func (someWAL) Gap(protocol.Epoch, protocol.LSN) bool { return false }

func (w someWAL) Head(_, _ protocol.Epoch, from protocol.LSN) (io.ReadCloser, protocol.LSN) {
	return io.NopCloser(bytes.NewReader(w.bytes)), from + w.length
}

func message(kind byte, body string) string { return string(pgwire.Message(kind, []byte(body))) }

var (
	ready     = message('Z', "I")
	greeting  = message('R', "\x00\x00\x00\x00") + ready
	beginsWAL = message('W', "\x00\x00\x00")
	history   = rowOf("00000003.history", "2\t0/1000100\n")
)

func rowOf(fields ...string) string {
	body := binary.BigEndian.AppendUint16(nil, uint16(len(fields)))
	for _, f := range fields {
		body = append(binary.BigEndian.AppendUint32(body, uint32(len(f))), f...)
	}
	return message('D', string(body)) + ready
}

func walAt(at protocol.LSN, wal string) string {
	return message('d', "w"+string(binary.BigEndian.AppendUint64(nil, uint64(at)))+strings.Repeat("\x00", 16)+wal)
}

// received returns the WAL in some messages, which must begin at a position and have no hole.
func received(t *testing.T, messages []byte, from protocol.LSN) (wal []byte) {
	t.Helper()
	for began := false; len(messages) > 0; {
		size := 1 + binary.BigEndian.Uint32(messages[1:])
		if began = began || messages[0] == 'W'; messages[0] == 'd' {
			at := protocol.LSN(binary.BigEndian.Uint64(messages[messageHead+1:]))
			if at != from+protocol.LSN(len(wal)) || !began {
				t.Fatalf("WAL of the position %d follows %d bytes from %d; the stream has begun: %t", at, len(wal), from, began)
			}
			wal = append(wal, messages[walHead:size]...)
		}
		messages = messages[size:]
	}
	return wal
}

func TestReceiverGetsTheHeadAndThenThePrimarysWAL(t *testing.T) {
	const from, command = 0x1_0200_0000, "START_REPLICATION SLOT \"s\" 1/2000000 TIMELINE 3\x00"
	own := make([]byte, 2*walPiece+0x108)
	rand.NewChaCha8([32]byte{}).Read(own)
	sent := message('N', beginsWAL) + beginsWAL + walAt(from+protocol.LSN(len(own)), "new")
	for name, c := range map[string]struct {
		has  []byte
		cut  bool
		want string
	}{
		"all is well":           {has: own, want: string(own) + "new"},
		"the file is too short": {has: own[:walPiece+1], want: string(own[:walPiece])},
		"a fence has come":      {has: own, cut: true},
	} {
		for _, up := range []io.Reader{strings.NewReader(sent), iotest.OneByteReader(strings.NewReader(sent)),
			iotest.DataErrReader(strings.NewReader(sent))} {
			s := shortcut{own: someWAL{protocol.LSN(len(own)), c.has}}
			s.shorten(3, []byte("START_REPLICATION 0/1000000 TIMELINE 2\x00")) // the primary has no more of that timeline
			if got := s.shorten(3, []byte(command)); string(got) != strings.Replace(command, "2000000", "2040108", 1) {
				t.Fatalf("the primary is asked %q", got)
			}
			s.cut.Store(c.cut)
			var down bytes.Buffer
			s.deliver(&down, up, func(byte, []byte) {})
			if got := received(t, down.Bytes(), from); string(got) != c.want {
				t.Errorf("%s: the receiver gets %d bytes, want %d, or they differ", name, len(got), len(c.want))
			}
		}
	}
}

// A primary that has nothing to add to a timeline begins no stream. The receiver gets one nevertheless, but only once.
func TestHeadMayBeAllOfATimeline(t *testing.T) {
	const command = "START_REPLICATION 0/1000000 TIMELINE 2\x00"
	notice, next := message('N', "T"), message('T', "columns")+rowOf("3", "0/1000003")
	sent := notice + next
	for _, up := range []io.Reader{strings.NewReader(sent), iotest.OneByteReader(strings.NewReader(sent))} {
		s := shortcut{own: someWAL{3, []byte("old")}}
		s.shorten(3, []byte(command))
		var down bytes.Buffer
		noted := ""
		s.deliver(&down, up, func(kind byte, _ []byte) { noted += string(kind) })
		if got := down.String(); string(received(t, down.Bytes(), 0x1000000)) != "old" || noted != "NWcTDZ" ||
			!strings.HasPrefix(got, notice+beginsWAL) || !strings.HasSuffix(got, message('c', "")+next) {
			t.Errorf("the receiver gets %q, and the relay notes %s", got, noted)
		}
		if again := s.shorten(3, []byte(command)); string(again) != command {
			t.Errorf("a receiver asks for the same WAL again, and the primary is asked %q", again)
		}
	}
}

// While a replica gets its last file again, only the position that it has written shows its progress.
func TestPrimaryHearsOfWALThatIsOnlyWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down, receiver := io.Pipe()
		go func() {
			for written := range uint64(100) {
				receiver.Write(append(binary.BigEndian.AppendUint64([]byte(replyHead), 1+written), make([]byte, 25)...))
				<-time.After(20 * time.Millisecond)
			}
			receiver.Close()
		}()
		var up bytes.Buffer
		if copyReplies(&up, down, nil, nil); up.Len()/replyLen != 9 {
			t.Errorf("%d of 100 replies in 2 s are passed on, want 9", up.Len()/replyLen)
		}
	})
}

func TestBusyMachineIsNotFar(t *testing.T) {
	d := farDistances()
	d.UsePaths(func(protocol.NodeID) time.Duration { return time.Millisecond })
	u := turnGiver()
	u.host.Distances = d
	u.host.Observe = func(context.Context, protocol.Epoch) (decide.TurnState, Names) {
		return decide.TurnState{Serving: true, Idle: true, Quorum: everybody,
			Flushed: func(protocol.NodeID) protocol.LSN { return 0 }}, Names{"s"}
	}
	_, err := u.tryTurn(t.Context(), decide.Move, 2, 3, new(protocol.LSN))
	if err != nil || d.Far(2) || d.To(2) != farAway {
		t.Errorf("a move: %v; far: %t; waits allow for %v", err, d.Far(2), time.Duration(d.To(2)))
	}
}

func TestHeadBelongsToItsCommand(t *testing.T) {
	s := shortcut{own: someWAL{3, []byte("old")}}
	s.shorten(3, []byte("START_REPLICATION 0/1000000 TIMELINE 2\x00"))
	s.shorten(3, []byte("START_REPLICATION 0/2000000\x00"))
	var down bytes.Buffer
	s.deliver(&down, strings.NewReader(beginsWAL+walAt(0x2000000, "new")), func(byte, []byte) {})
	if got := received(t, down.Bytes(), 0x2000000); string(got) != "new" {
		t.Errorf("the receiver gets %q", got)
	}
}

func farDistances() *Distances {
	d := new(Distances)
	d.Use(func(id protocol.NodeID) time.Duration {
		if id == 9 {
			return time.Millisecond
		}
		return time.Duration(farAway)
	})
	return d
}

// farRelay returns a relay that follows a far primary of epoch 3.
func farRelay(t *testing.T) (*Relay, net.Listener) {
	r, primary := newRelay(t, func() ([]int, error) { return nil, nil }), sender(t)
	r.upstream = Upstream{Dial: plainly, Distances: farDistances(), Own: someWAL{3, []byte("old")}, Trusted: true}
	r.Follow(3, at(primary), true)
	return r, primary
}

// logIn connects a receiver, and checks what the primary gets with the login.
func logIn(t *testing.T, r *Relay, primary net.Listener, questions string) (down, up net.Conn) {
	t.Helper()
	down = receiver(t, r)
	io.WriteString(down, hello)
	up = accept(t, primary)
	up.SetDeadline(time.Now().Add(time.Minute))
	down.SetDeadline(time.Now().Add(time.Minute))
	if got, err := pgwire.ReadStartup(up); err != nil || got.Get("wal_sender_timeout") != "9s" {
		t.Fatalf("the primary gets %v, %v", got, err)
	}
	transfer(t, io.Discard, up, questions)
	return down, up
}

// hangUp ends a stream, and waits until the relay has counted it.
func hangUp(r *Relay, down net.Conn) {
	r.mu.Lock()
	var ending []*stream
	for s := range r.streams {
		ending = append(ending, s)
	}
	r.mu.Unlock()
	down.Close()
	for _, s := range ending {
		<-s.done
	}
}

var (
	askWho, askHistory = message('Q', identify), message('Q', "TIMELINE_HISTORY 3\x00")
	askWAL             = message('Q', "START_REPLICATION 0/1000000 TIMELINE 3\x00")
)

type tornWAL struct{ someWAL }

func (tornWAL) Gap(timeline protocol.Epoch, from protocol.LSN) bool {
	return timeline == 3 && from == 0x1000000
}

func TestNoStreamBeginsBehindAGap(t *testing.T) {
	r, primary := newRelay(t, func() ([]int, error) { return nil, nil }), sender(t)
	r.upstream = Upstream{Dial: plainly, Distances: farDistances(), Own: tornWAL{}}
	r.Follow(3, at(primary), true)
	down, up := logIn(t, r, primary, "")
	transfer(t, up, down, greeting)
	_, err := io.WriteString(down, askWAL)
	if n, _ := up.Read(make([]byte, 1)); err != nil || n > 0 {
		t.Fatalf("the primary has got %d bytes of the command: %v", n, err)
	}
	if hangUp(r, down); !r.Progress().Gap {
		t.Error("the follower does not learn of the gap")
	}
	if r.Reset(); r.Progress().Gap {
		t.Error("the gap has outlived its server")
	}
}

func TestFarPrimaryIsAskedWithTheLogin(t *testing.T) {
	r, primary := farRelay(t)
	down, up := logIn(t, r, primary, askWho+askHistory)
	io.WriteString(up, greeting+rowOf("7", "3")+history)
	transfer(t, io.Discard, down, greeting)
	for _, c := range [][2]string{{askWho, rowOf("7", "3")}, {askHistory, history}, {askWho, rowOf("7", "3")}} {
		io.WriteString(down, c[0])
		transfer(t, io.Discard, down, c[1])
	}
	io.WriteString(down, askWAL)
	transfer(t, io.Discard, up, strings.Replace(askWAL, "1000000", "1000003", 1))

	hangUp(r, down) // that stream has achieved nothing
	down, up = logIn(t, r, primary, "")
	transfer(t, down, up, askWAL)
}

func TestPrimaryThatWantsAPasswordIsAskedInTurn(t *testing.T) {
	r, primary := farRelay(t)
	down, up := logIn(t, r, primary, askWho+askHistory)
	io.WriteString(up, message('R', "\x00\x00\x00\x0aSCRAM-SHA-256\x00\x00"))
	if got, err := io.ReadAll(down); len(got) > 0 || err != nil {
		t.Fatalf("the receiver gets %q, %v", got, err)
	}
	hangUp(r, down)
	down, up = logIn(t, r, primary, "")
	transfer(t, down, up, message('p', "secret"))
}

func TestOnlyLastingAnswersAreKept(t *testing.T) {
	refusal := string(fatal("58P01", "no such file")) + ready
	for sent, want := range map[string]int{
		rowOf("7", "3") + history: 2,
		rowOf("7", "3") + refusal: 1,
		rowOf("7", "2") + history: 0, // the server is still a replica
		refusal + history:         0,
	} {
		server := strings.NewReader(greeting + sent + "more")
		got, answers, err := readAnswers(server, 3, questionsFor([]protocol.Epoch{3}))
		if err != nil || string(got) != greeting || len(answers) != want || server.Len() != len("more") {
			t.Errorf("for %q: %q, %q, %v, and %d bytes are left", sent, got, answers, err, server.Len())
		}
	}
}

// Whatever a server sends, the receiver gets only parts of that.
func FuzzAnswers(f *testing.F) {
	f.Add([]byte(greeting + rowOf("7", "3") + history))
	f.Add([]byte(greeting + "D\xff\xff\xff\xff"))
	f.Add([]byte("Z\x00\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, sent []byte) {
		first, answers, err := readAnswers(bytes.NewReader(sent), 3, questionsFor([]protocol.Epoch{3}))
		if !bytes.HasPrefix(sent, first) || len(first) > maxAnswer || err != nil && answers != nil {
			t.Errorf("%q, %q, %v", first, answers, err)
		}
		for _, answer := range answers {
			if !bytes.Contains(sent[len(first):], answer) {
				t.Errorf("the answer %q was not sent", answer)
			}
		}
	})
}

// A command that is recognized means the same when it is written again.
func FuzzStart(f *testing.F) {
	f.Add([]byte("START_REPLICATION SLOT \"aiondb_ha_node2\" FFFFFFFF/0A000000 TIMELINE 4294967295\x00"))
	f.Add([]byte("START_REPLICATION SLOT \"s\" LOGICAL 0/0\x00"))
	f.Fuzz(func(t *testing.T, command []byte) {
		s, is := parseStart(command)
		if again, _ := parseStart(s.command()); is && (again != s || bytes.Contains(command, []byte(" LOGICAL"))) {
			t.Errorf("%+v becomes %+v", s, again)
		}
	})
}

func TestFarNodesAreDialedAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const dialing = 3 * time.Duration(farAway)
		var dials atomic.Int32
		servers := make(chan net.Conn, 10)
		s := NewSpares(func(_ context.Context, to Peer) (net.Conn, error) {
			if dials.Add(1); to.Node == 4 {
				return nil, errors.New("refused")
			}
			<-time.After(dialing)
			client, server := net.Pipe()
			servers <- server
			return client, nil
		}, farDistances())
		defer s.Close()
		takes := func(what string, want time.Duration) {
			began := time.Now()
			if _, err := s.Dial(t.Context(), Peer{Node: 2}); err != nil || time.Since(began) != want {
				t.Errorf("%s: a connection after %v, %v; want %v", what, time.Since(began), err, want)
			}
			<-servers
			synctest.Wait()
		}
		for _, id := range []protocol.NodeID{2, 2, 4, 9} {
			s.Prepare(id)
		}
		<-time.After(dialing / 3)
		if s.Prepare(4); dials.Load() != 2 {
			t.Errorf("%d dials for two far nodes and a near one", dials.Load())
		}
		takes("during the dial", dialing*2/3)
		takes("when the spare is used", dialing)

		s.Prepare(2)
		unused, began := <-servers, time.Now()
		if unused.Read(make([]byte, 1)); time.Since(began) >= pace.Near.Work() {
			t.Errorf("a spare is kept for %v, when an usher has closed it", time.Since(began))
		}
		takes("when it is old", dialing)
	})
}

func TestFarReceiverWaitsForThePromotion(t *testing.T) {
	const promotion = 100 * time.Millisecond
	for name, c := range map[string]struct {
		receiver     string
		takes, waits time.Duration
	}{
		"a far replica":    {"node2", promotion, promotion},
		"a near one":       {"node9", promotion, 0},
		"a copy":           {"pg_basebackup", promotion, 0},
		"a slow promotion": {"node2", time.Hour, holdLimit},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			u := OpenUsher(nil, Host{Ready: func() bool { return true }, Distances: farDistances(),
				Promoting: func() bool { return time.Since(began) < c.takes },
				Login: func(context.Context, pgwire.Startup) (net.Conn, []byte, error) {
					server, ended := net.Pipe()
					return server, []byte(greeting), ended.Close()
				}})
			defer u.Close()
			node, usher := net.Pipe()
			defer node.Close()
			go u.serve(t.Context(), usher)
			transfer(t, io.Discard, node, string([]byte{admitted}))
			node.Write(pgwire.NewStartup("application_name", c.receiver, "replication", "true").Bytes())
			if transfer(t, io.Discard, node, greeting); time.Since(began) != c.waits {
				t.Errorf("%s waits for %v, want %v", name, time.Since(began), c.waits)
			}
		})
	}
}
