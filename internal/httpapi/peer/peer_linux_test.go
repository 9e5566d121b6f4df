package peer

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func addrOf(a net.Addr) netip.AddrPort { return plain(a.(*net.TCPAddr).AddrPort()) }

func listen(t *testing.T, addr string) net.Listener {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", addr)
	if errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT) {
		t.Skip("this machine has no IPv6")
	}
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// link is a connection whose client belongs to uid.
type link struct {
	client, accepted *net.TCPConn
	from, to         netip.AddrPort
	uid              int
}

// connect connects a socket of a family to l, from a port or any. Root gives the socket to another user.
func connect(t *testing.T, l net.Listener, family, port int) link {
	t.Helper()
	k := link{to: addrOf(l.Addr()), uid: os.Geteuid()}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	f := os.NewFile(uintptr(fd), "client")
	defer f.Close()
	if k.uid == 0 && f.Chown(4711, -1) == nil {
		k.uid = 4711
	}
	if family == unix.AF_INET {
		must(t, unix.Bind(fd, &unix.SockaddrInet4{Port: port, Addr: k.to.Addr().As4()}))
		err = unix.Connect(fd, &unix.SockaddrInet4{Port: int(k.to.Port()), Addr: k.to.Addr().As4()})
	} else {
		err = unix.Connect(fd, &unix.SockaddrInet6{Port: int(k.to.Port()), Addr: k.to.Addr().As16()})
	}
	if !errors.Is(err, unix.EINTR) { // it goes on connecting
		must(t, err)
	}
	accepted, err := l.Accept()
	must(t, err)
	client, err := net.FileConn(f)
	must(t, err)
	t.Cleanup(func() { _, _ = client.Close(), accepted.Close() })
	k.client, k.accepted, k.from = client.(*net.TCPConn), accepted.(*net.TCPConn), addrOf(accepted.RemoteAddr())
	return k
}

// drain waits until the server has seen the client's end or reset.
func (k link) drain() { _, _ = io.Copy(io.Discard, k.accepted) }

func (k link) reset(t *testing.T) {
	t.Helper()
	must(t, errors.Join(k.client.SetLinger(0), k.client.Close()))
	k.drain()
}

// check expects the user of the link from each source, or from none.
func (k link) check(t *testing.T, found bool) {
	t.Helper()
	for name, find := range map[string]func(_, _ netip.AddrPort) (socket, error){"diag": askDiag, "proc": searchTables} {
		s, err := find(k.from, k.to)
		if got := err == nil && s.connects(k.from, k.to); got != found || found && int(s.uid) != k.uid {
			t.Errorf("%s: %+v, %v", name, s, err)
		}
	}
	if uid, err := User(k.from, k.to, nil); found && (err != nil || uid != k.uid) || !found && err == nil {
		t.Errorf("user %d, %v", uid, err)
	}
}

func TestUser(t *testing.T) {
	for name, c := range map[string]struct {
		addr   string
		family int
	}{
		"IPv4": {"127.0.0.1:0", unix.AF_INET}, "IPv6": {"[::1]:0", unix.AF_INET6}, "mapped": {"127.0.0.1:0", unix.AF_INET6},
	} {
		t.Run(name, func(t *testing.T) {
			if c.family == unix.AF_INET6 {
				listen(t, "[::1]:0")
			}
			k := connect(t, listen(t, c.addr), c.family, 0)
			k.check(t, true)
			mapped := netip.AddrPortFrom(netip.AddrFrom16(k.to.Addr().As16()), k.to.Port())
			if uid, err := User(k.from, mapped, k.accepted); err != nil || uid != k.uid {
				t.Errorf("at %s: user %d, %v", mapped, uid, err)
			}
			other := k
			other.to = netip.AddrPortFrom(k.to.Addr(), 1)
			other.check(t, false)
			other = k
			other.from = netip.AddrPortFrom(k.from.Addr(), 1)
			other.check(t, false)

			must(t, k.client.CloseWrite()) // as netcat does
			k.drain()
			k.check(t, true)
		})
	}
}

func TestClosedSocketHasNoUser(t *testing.T) {
	k := connect(t, listen(t, "127.0.0.1:0"), unix.AF_INET, 0)
	must(t, k.client.Close())
	k.drain()
	k.check(t, false)
	must(t, k.accepted.Close()) // the client's end is now in TIME_WAIT
	k.check(t, false)
}

func TestListenerOnThePortIsNotTheClient(t *testing.T) {
	k := connect(t, listen(t, "127.0.0.1:0"), unix.AF_INET, 0)
	k.reset(t)
	listen(t, k.from.String())
	k.check(t, false)
}

func TestLaterConnectionIsNotTheClient(t *testing.T) {
	l := listen(t, "127.0.0.1:0")
	first := connect(t, l, unix.AF_INET, 0)
	first.reset(t)
	connect(t, l, unix.AF_INET, int(first.from.Port())).check(t, true)
	if uid, err := User(first.from, first.to, first.accepted); !errors.Is(err, ErrNotFound) {
		t.Errorf("user %d, %v", uid, err)
	}
}

func TestSocketThatStillConnectsIsNotTheClient(t *testing.T) {
	from, to := netip.MustParseAddrPort("127.0.0.1:2"), netip.MustParseAddrPort("127.0.0.1:1")
	if (socket{local: from, remote: to, state: unix.BPF_TCP_SYN_SENT, inode: 1}).connects(from, to) {
		t.Error("it counts as connected")
	}
}

func TestOverflowUser(t *testing.T) {
	const host, container = "         0          0 4294967295\n", "0 1000 1\n1 100000 65536\n"
	for _, c := range []struct {
		uid               uint32
		overflow, mapping string
		want              bool
	}{
		{65534, "65534\n", host, false}, {65534, "65534\n", container, true}, {65534, "", "", true},
		{0, "65534\n", container, false}, {99, "99\n", container, true}, {65534, "99\n", container, false},
	} {
		files := map[string]string{"/proc/sys/kernel/overflowuid": c.overflow, "/proc/self/uid_map": c.mapping}
		if got := ambiguous(c.uid, func(path string) ([]byte, error) { return []byte(files[path]), nil }); got != c.want {
			t.Errorf("%+v: %t", c, got)
		}
	}
}

// FuzzParsers checks that neither parser takes a part of a record for a socket, whose user would be root.
func FuzzParsers(f *testing.F) {
	f.Add("2: 0100007F:C294 0100007F:8DDB 01 00000000:00000000 00:00000000 00000000 1000 0 18613 2")
	f.Add("2: 0100007F:C294 0100007F:8DDB 01 00000000:00000000 00:00000000 00000000")
	f.Add("sl local_address rem_address st tx_queue rx_queue tr tm->when retrnsmt uid timeout inode")
	f.Add("\x7c\x00\x00\x00\x14\x00")
	f.Fuzz(func(t *testing.T, text string) {
		if s, ok := parseRow(text); ok && (!s.local.IsValid() || !s.remote.IsValid() || s.local.Addr().Is4In6()) {
			t.Errorf("%+v", s)
		}
		if s, err := parseReply([]byte(text)); err == nil && len(text) < binary.Size(diagReply{}) {
			t.Errorf("%+v from %d bytes", s, len(text))
		}
	})
}
