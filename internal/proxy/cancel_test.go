package proxy

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

func TestCancelByProcessIDAfterAMove(t *testing.T) {
	t.Parallel()
	r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{ProcessID: UpdateProcessID})
	c, admin := r.connect("app"), r.direct()
	for range 2 {
		r.handOver()
		m, err := c.ReceiveMessage(c.ctx())
		check(t, err)
		key := *m.(*pgproto3.BackendKeyData)
		request := encode(nil, &pgproto3.CancelRequest{ProcessID: key.ProcessID, SecretKey: key.SecretKey})
		for _, cancel := range []func(){
			func() { admin.expect(fmt.Sprintf("select pg_cancel_backend(%d)", key.ProcessID), "t") },
			func() { lastWords(t, r.address, request) },
			func() { check(t, c.CancelRequest(t.Context())) }, // with the key of the login
		} {
			result := c.start("select pg_sleep(20), 'by process ID'")
			admin.untilRunning("by process ID")
			cancel()
			expectError(t, <-result, codeCanceled, "user request")
		}
	}
	r.only()
	c.Conn().Close()
	r.until("open", 0, func(*session) bool { return true })
	if r.sessions.find(append(binary.BigEndian.AppendUint32(nil, c.PID()), c.SecretKey()...)) != nil {
		t.Error("the key outlives its session")
	}
}

func TestSessionsCanBeClosedForTheirProcessID(t *testing.T) {
	t.Parallel()
	r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{ProcessID: CloseForProcessID})
	c := r.connect("app")
	r.handOver()
	c.expectClosed("--process-id close")
	if _, err := New(Config{Nodes: []Node{r.node}, ProcessID: "renew"}); err == nil {
		t.Error("an unknown rule is accepted")
	}
}
