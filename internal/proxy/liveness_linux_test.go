package proxy

import (
	"bytes"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sys/unix"
)

// forget drops all packets that come to a link, as a firewall does that has lost its table. It demands a higher
// TTL than the server sends, which needs no privilege.
func forget(t *testing.T, l *link) {
	t.Helper()
	check(t, control(l.socket, func(fd int) {
		check(t, unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MINTTL, 255))
	}))
}

func rigWithServerSettings(t *testing.T, settings string) *rig {
	t.Parallel()
	return startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{Server: "sslmode=disable " + settings})
}

func TestRequestOnADeadConnectionEnds(t *testing.T) {
	r := rigWithServerSettings(t, "keepalives=0 tcp_user_timeout=1000")
	c := r.connect("app")
	r.until("read", 1, hasSnapshot)
	_, l := r.only()
	forget(t, l)
	expectError(t, <-c.start("select 1"), codeInDoubt, "unknown")
}

//test:long
func TestIdleSessionLeavesADeadConnection(t *testing.T) {
	r := rigWithServerSettings(t, "keepalives_idle=1 keepalives_interval=1 keepalives_count=1")
	c := r.connect("app")
	c.must("set app.x = 1")
	r.until("read", 1, hasSnapshot)
	_, l := r.only()
	forget(t, l)
	r.until("moved", 1, func(s *session) bool { return s.link != l })
	c.expect("show app.x", "1")
}

// The server ignores the data after its sleep.
//
//test:long
func TestServerThatDoesNotReadIsNotDead(t *testing.T) {
	r := rigWithServerSettings(t, "tcp_user_timeout=2000")
	r.lead(r.server)
	c := r.connect("app")
	data := bytes.Repeat([]byte{'x'}, 16<<20)
	if got := c.exchange(2, &pgproto3.Query{String: "select pg_sleep(4)"}, &pgproto3.CopyData{Data: data},
		&pgproto3.Sync{}); got != "TDCZZ" {
		t.Errorf("got the messages %s", got)
	}
	_, l := r.only()
	eventually(t, "the timeout is back", func() bool { return socketOption(t, l, unix.TCP_USER_TIMEOUT) == 2000 })
}

func socketOption(t *testing.T, l *link, option int) (value int) {
	t.Helper()
	check(t, control(l.socket, func(fd int) {
		var err error
		value, err = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, option)
		check(t, err)
	}))
	return value
}

func TestSettingsForDeadConnections(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string][4]int{
		"": {10, 5, 3, 25000},
		"keepalives_idle=60 keepalives_count='2'":     {60, 5, 2, 70000},
		"keepalives_interval=7 tcp_user_timeout=0":    {10, 7, 3, 0},
		"keepalives=1 tcp_user_timeout=9000 sslsni=0": {10, 5, 3, 9000},
	} {
		r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{Server: settings})
		r.connect("trusted")
		_, l := r.only()
		for i, option := range []int{unix.TCP_KEEPIDLE, unix.TCP_KEEPINTVL, unix.TCP_KEEPCNT, unix.TCP_USER_TIMEOUT} {
			if got := socketOption(t, l, option); got != want[i] {
				t.Errorf("%q: option %d is %d, want %v", settings, i, got, want)
			}
		}
	}
	for _, setting := range []string{"keepalives=on", "keepalives_idle=10s", "keepalives_interval=-1",
		"keepalives_count=128", "tcp_user_timeout=99999999999"} {
		key, _, _ := strings.Cut(setting, "=")
		if _, err := New(Config{Nodes: []Node{&node{}}, Server: setting}); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: got %v", setting, err)
		}
	}
}
