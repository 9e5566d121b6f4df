package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

// lastRequests sends bytes, and closes the writing half if it is told to.
func (c *client) lastRequests(requests []byte, halfClose bool) {
	c.t.Helper()
	c.Conn().SetDeadline(time.Now().Add(patience))
	_, err := c.Conn().Write(requests)
	if check(c.t, err); halfClose {
		check(c.t, c.Conn().(*net.TCPConn).CloseWrite())
	}
}

// lastAnswers returns the types of all messages up to the end of the connection.
func (c *client) lastAnswers() (kinds string) {
	c.t.Helper()
	for {
		m, err := c.Frontend().Receive() // not from the socket: after a slow write, pgconn reads ahead
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return kinds
		}
		check(c.t, err)
		kinds += string(encode(nil, m)[:1])
	}
}

//test:long
func TestLastRequestsAreAnswered(t *testing.T) {
	for _, mode := range []string{"disable", "require"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{Server: "sslmode=" + mode})
			r.lead(r.server)
			table, admin := r.table("id int"), r.direct()
			insert := "insert into " + table + " select 1 from pg_sleep(0.02)"
			queries := bytes.Repeat(encode(nil, &pgproto3.Query{String: insert}), 3)
			large := encode(nil, &pgproto3.Query{String: fmt.Sprintf("select repeat('x', 4 << 20), '%20000s'", "")})
			unsynced := encode(nil, &pgproto3.Parse{Query: insert}, &pgproto3.Bind{}, &pgproto3.Execute{}, &pgproto3.Flush{})
			for name, ending := range map[string]struct {
				last      []byte
				halfClose bool
			}{
				"Terminate":              {terminate, false},
				"half-close":             {nil, true},
				"both":                   {append(large, terminate...), true},
				"a part of a message":    {large[:9], true},
				"a part of a long one":   {large[:2*bufferBytes], true},
				"Terminate without Sync": {append(unsynced, terminate...), false},
			} {
				var seen [2]string
				for i, address := range []string{r.server, r.address} {
					c, err := dial(t, address, "trusted", "", "sslmode=disable")
					check(t, err)
					c.lastRequests(append(bytes.Clone(queries), ending.last...), ending.halfClose)
					seen[i] = c.lastAnswers() + " "
					seen[i] += admin.must("with d as (delete from " + table + " returning 1) select count(*) from d")
				}
				if seen[0] != seen[1] || !strings.HasPrefix(seen[0], "CZCZCZ") {
					t.Errorf("%s: the answers and rows are %s directly, and %s through the proxy", name, seen[0], seen[1])
				}
			}
		})
	}
}

func TestHeldLastRequestsAreCarriedOut(t *testing.T) {
	r := newRig(t)
	table, halfClosed, closed := r.table("id int"), r.connect("app"), r.connect("app")
	insert := encode(nil, &pgproto3.Query{String: "insert into " + table + " values (1)"})
	r.park()
	halfClosed.lastRequests(insert, true)
	closed.lastRequests(append(insert, terminate...), false)
	closed.Conn().Close()
	r.until("held after a hangup", 2, func(s *session) bool { return s.held && hungUp(s.socket) })
	r.announce(func(s *api.PrimaryState) { s.Epoch, s.Address, s.Phase = s.Epoch+1, r.server, api.PhaseServing })
	if got := halfClosed.lastAnswers(); !bytes.HasSuffix([]byte(got), []byte("CZ")) {
		t.Errorf("got the messages %s", got)
	}
	admin := r.direct()
	eventually(t, "both rows are stored", func() bool { return admin.must("select count(*) from "+table) == "2" })
}
