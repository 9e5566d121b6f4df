package network_test

import (
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
)

// These tests send real packets. A busy machine only makes them later, so no single packet has an upper bound.

const (
	ms       = time.Millisecond
	patience = time.Minute
	// headers is the size of the headers of IP and UDP.
	headers = 28
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// on returns what open creates on a machine.
func on[T any](t *testing.T, n *network.Network, machine int, open func() (T, error)) (made T) {
	t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	must(t, n.Around(machine, func() (err error) { made, err = open(); return err }))
	return made
}

// datagrams are UDP sockets on the machines 1 and 2.
type datagrams struct {
	t        *testing.T
	from, to net.PacketConn
	mark     byte
}

func newDatagrams(t *testing.T, n *network.Network, link layout.Link) *datagrams {
	must(t, n.SetLink(1, 2, link))
	listen := func(machine int) net.PacketConn {
		return on(t, n, machine, func() (net.PacketConn, error) { return net.ListenPacket("udp", n.Host(machine)+":0") })
	}
	return &datagrams{t: t, from: listen(1), to: listen(2)}
}

// send sends IP packets of a size.
func (d *datagrams) send(count, size int) {
	for range count {
		_, err := d.from.WriteTo(make([]byte, size-headers), d.to.LocalAddr())
		must(d.t, err)
	}
}

// arrived counts the packets since its last call. It sends a mark until that arrives, which no packet overtakes.
func (d *datagrams) arrived() (count int) {
	d.mark++
	buffer := make([]byte, 2000)
	for began := time.Now(); time.Since(began) < patience; {
		_, err := d.from.WriteTo([]byte{d.mark}, d.to.LocalAddr())
		must(d.t, errors.Join(err, d.to.SetReadDeadline(time.Now().Add(20*ms))))
		for {
			size, _, err := d.to.ReadFrom(buffer)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			must(d.t, err)
			if size > 1 {
				count++
			} else if buffer[0] == d.mark {
				return count
			}
		}
	}
	d.t.Fatal("no mark arrives")
	return 0
}

// connect returns a TCP connection from machine 1 to a server on machine 2 that returns what it gets.
func connect(t *testing.T, n *network.Network) net.Conn {
	l := on(t, n, 2, func() (net.Listener, error) { return net.Listen("tcp", n.Host(2)+":0") })
	client := on(t, n, 1, func() (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) })
	server, err := l.Accept()
	must(t, errors.Join(err, client.SetDeadline(time.Now().Add(patience))))
	go io.Copy(server, server)
	return client
}

// echo returns how long some bytes take there and back.
func echo(t *testing.T, conn net.Conn, size int) time.Duration {
	t.Helper()
	began := time.Now()
	go conn.Write(make([]byte, size))
	_, err := io.ReadFull(conn, make([]byte, size))
	must(t, err)
	return time.Since(began)
}

// One connection has each round trip in turn. No echo is faster, and one is nearly as fast.
func TestDelayChangesUnderAConnection(t *testing.T) {
	networktest.Run(t, 3, func(n *network.Network) {
		conn := connect(t, n)
		for _, roundTrip := range []time.Duration{100 * ms, 2 * ms, 0, 40 * ms} {
			must(t, n.Place(layout.Even(layout.Apart(roundTrip))))
			for took := patience; took > roundTrip*5/4+ms; { // until the deadline of conn
				if took = echo(t, conn, 1); took < roundTrip {
					t.Fatalf("an echo took %v on a round trip of %v", took, roundTrip)
				}
			}
		}
	})
}

func TestLinkLosesItsShare(t *testing.T) {
	networktest.Run(t, 2, func(n *network.Network) {
		d, arrived := newDatagrams(t, n, layout.Link{Loss: 0.3}), 0
		for range 20 { // in batches that fit into the socket's buffer
			d.send(100, 100)
			arrived += d.arrived()
		}
		if arrived < 1250 || arrived > 1550 { // seven standard deviations
			t.Errorf("%d of 2000 packets arrived, want about 1400", arrived)
		}
	})
}

func TestLinkLimitsTheBandwidth(t *testing.T) {
	networktest.Run(t, 2, func(n *network.Network) {
		must(t, n.SetLink(1, 2, layout.Link{BitsPerSecond: 8e6, Queue: time.Second}))
		conn := connect(t, n)
		for took := patience; took > 150*ms; { // until the deadline of conn
			if took = echo(t, conn, 100_000); took < 100*ms {
				t.Fatalf("100 kB took %v at 8 Mbit/s", took)
			}
		}
	})
}

func TestFullQueueDropsPackets(t *testing.T) {
	networktest.Run(t, 2, func(n *network.Network) {
		d := newDatagrams(t, n, layout.Link{BitsPerSecond: 80_000, Queue: 250 * ms})
		d.send(80, 1000) // each takes 100 ms, so three fit, and one more for each 100 ms that sending takes
		if arrived := d.arrived(); arrived < 3 || arrived > 60 {
			t.Errorf("%d of 80 packets arrived, want about 3", arrived)
		}
	})
}

func TestLinkDropsLargePackets(t *testing.T) {
	networktest.Run(t, 2, func(n *network.Network) {
		d := newDatagrams(t, n, layout.Link{MTU: 1280})
		for size, want := range map[int]int{1280: 5, 1281: 0, 1500: 0} {
			d.send(5, size)
			if arrived := d.arrived(); arrived != want {
				t.Errorf("%d packets of %d bytes arrived, want %d", arrived, size, want)
			}
		}
	})
}

// A cut holds on the line, and when the link returns to the bridge meanwhile.
func TestCutOutlastsAChangeOfTheLink(t *testing.T) {
	networktest.Run(t, 2, func(n *network.Network) {
		d := newDatagrams(t, n, layout.Apart(2*ms))
		must(t, n.Cut(1, 2))
		for _, link := range []layout.Link{layout.Apart(4 * ms), {}} {
			must(t, n.SetLink(1, 2, link))
			d.send(5, 100)
			must(t, d.to.SetReadDeadline(time.Now().Add(100*ms)))
			if _, _, err := d.to.ReadFrom(make([]byte, 100)); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("a packet has passed a cut in %+v: %v", link, err)
			}
		}
		must(t, errors.Join(n.SetLink(1, 2, layout.Apart(2*ms)), n.Mend(1, 2)))
		d.arrived()
	})
}

// Clusters without distance do not pay for the line.
func TestPlainLinksStayInTheKernel(t *testing.T) {
	networktest.Run(t, 2, func(n *network.Network) {
		usesLine := func() bool {
			routes := on(t, n, 1, func() ([]byte, error) { return os.ReadFile("/proc/thread-self/net/route") })
			return strings.Contains(string(routes), "far0")
		}
		if usesLine() {
			t.Error("a new network uses the line")
		}
		for _, link := range []layout.Link{layout.Apart(2 * ms), {}} {
			must(t, n.SetLink(1, 2, link))
			if got := usesLine(); got != (link != layout.Link{}) {
				t.Errorf("%+v uses the line: %v", link, got)
			}
		}
		for _, ends := range [][2]int{{1, 1}, {network.Clients, 1}, {1, 3}} {
			if n.SetLink(ends[0], ends[1], layout.Apart(ms)) == nil {
				t.Errorf("there is a link between %v", ends)
			}
		}
	})
}
