package transport

import (
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
)

// WAL that keeps a thin link busy does not fill its queue, in which heartbeats would wait.
func TestWALKeepsTheQueueShort(t *testing.T) {
	allowed, _ := os.ReadFile("/proc/sys/net/ipv4/tcp_allowed_congestion_control")
	if !slices.Contains(strings.Fields(string(allowed)), "bbr") {
		t.Skip("the kernel does not offer BBR")
	}
	networktest.Run(t, 2, func(n *network.Network) {
		thin := layout.Link{Delay: 10 * time.Millisecond, BitsPerSecond: 20e6, Queue: 300 * time.Millisecond}
		id := identity(t, "right")
		var primary *Mux
		var tcp net.Conn
		for _, err := range []error{n.SetLink(1, 2, thin), n.SetLink(2, 1, thin),
			n.Around(1, func() error { primary = openAt(t, n.Host(1)+":0", id, nil); return nil })} {
			if err != nil {
				t.Fatal(err)
			}
		}
		streams := primary.Stream(ALPNWAL)
		if err := n.Around(2, func() (err error) {
			tcp, err = open(t, id, nil).Dial(t.Context(), primary.Addr().String(), ALPNWAL)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		go func() { _, _ = io.Copy(io.Discard, tcp) }()
		sender, err := streams.Accept()
		if err != nil {
			t.Fatal(err)
		}
		var trips []time.Duration
		for began := time.Now(); time.Since(began) < 6*time.Second; {
			if _, err := sender.Write(make([]byte, paceChunkBytes)); err != nil {
				t.Fatal(err)
			}
			onSocket(sender.(*peerConn).NetConn(), func(_ int, info *unix.TCPInfo) {
				trips = append(trips, time.Duration(info.Rtt)*time.Microsecond)
			})
		}
		slices.Sort(trips)
		median := trips[len(trips)/2]
		t.Logf("round trips: median %v, longest %v; %d bytes", median, slices.Max(trips),
			deliveredBytes(sender.(*peerConn).NetConn()))
		if median > thin.Queue/3 {
			t.Errorf("the queue is not short")
		}
	})
}
