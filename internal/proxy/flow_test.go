package proxy

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// modelServer answers as PostgreSQL does. A request in lower case fails.
type modelServer struct{ skipping bool }

func (m *modelServer) answers(request byte) string {
	switch {
	case request == 'S':
		m.skipping = false
		return "Z"
	case m.skipping:
		return ""
	case request == 'p' || request == 'e':
		m.skipping = true
		return "E"
	}
	return map[byte]string{'P': "1", 'B': "2", 'C': "3", 'D': "tT", 'E': "DC", 'Q': "TDCZ", 'q': "TDCEZ",
		'F': "VZ"}[request]
}

// Whatever the timing of the answers, the flow waits for each ReadyForQuery that comes, and for no other.
func TestFlowKnowsWhichQueriesAreSkipped(t *testing.T) {
	for seed := range uint64(5000) {
		random := rand.New(rand.NewPCG(seed, 56))
		var f flow
		var done stepCount
		var server modelServer
		var sent, unread string
		read := func(n int) {
			for ; n > 0 && unread != ""; n-- {
				if done.note(unread[0]); followed(unread[0]) {
					f.answer(unread[0], 'I', done)
				}
				if unread = unread[1:]; f.pending < strings.Count(unread, "Z") {
					t.Fatalf("after %s, it waits for %d answers of %s", sent, f.pending, unread)
				}
			}
		}
		send := func(request byte) {
			f.request(request &^ 0x20)
			sent, unread = sent+string(request), unread+server.answers(request)
		}
		for range 16 {
			const requests = "PpBCDEeHQQqFSS"
			if send(requests[random.IntN(len(requests))]); random.IntN(3) == 0 {
				read(random.IntN(12))
			}
		}
		send('S')
		if read(len(unread)); !f.idle() {
			t.Fatalf("after %s and all answers: %+v", sent, f)
		}
	}
}

func TestSessionMovesAfterASkippedQuery(t *testing.T) {
	r := newRig(t)
	c := r.connect("app")
	bad, good := &pgproto3.Parse{Query: "nonsense"}, &pgproto3.Parse{Query: "select 1"}
	query, sync := &pgproto3.Query{String: "select 1"}, &pgproto3.Sync{}
	for want, messages := range map[string][]pgproto3.Message{
		"EZ":       {bad, query, sync},
		"1EZ":      {good, bad, query, &pgproto3.Close{ObjectType: 'S'}, query, sync},
		"1TDCZEZ":  {good, query, bad, query, sync},
		"1EZTDCZZ": {good, &pgproto3.Query{String: "nonsense"}, query, sync},
	} {
		if got := c.exchange(strings.Count(want, "Z"), messages...); got != want {
			t.Fatalf("got the messages %s, want %s", got, want)
		}
		r.moves(c)
	}
}
