package transport

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/rawio"
)

const (
	// packetQueue bounds the gossip packets that wait for memberlist.
	packetQueue = 256
	// maxPacket is the maximum size of a UDP datagram, in bytes.
	maxPacket = 65535
	// minPacket is the size of an empty encrypted packet of memberlist: version,
	// nonce and tag.
	minPacket = 1 + 12 + 16
	// maxPacketVersion is the highest version of memberlist's encryption, which is
	// the first byte of a packet.
	maxPacketVersion = 1
)

// gossipTransport is the HA port as a memberlist transport: packets over UDP, which
// memberlist encrypts, and streams over TLS.
type gossipTransport struct {
	mux     *Mux
	udp     net.PacketConn
	streams net.Listener
	packets chan *memberlist.Packet
	conns   chan net.Conn
	closed  atomic.Bool
	done    chan struct{}
	once    sync.Once
	wg      sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*gossipTransport)(nil)

func newGossipTransport(m *Mux) *gossipTransport {
	t := &gossipTransport{
		mux:     m,
		udp:     rawio.WrapPackets(m.udp),
		streams: m.Stream(ALPNGossip),
		packets: make(chan *memberlist.Packet, packetQueue),
		conns:   make(chan net.Conn),
		done:    make(chan struct{}),
	}
	t.wg.Go(t.readPackets)
	t.wg.Go(t.acceptStreams)
	return t
}

// FinalAdvertiseAddr returns the configured IP address and port, or the bound ones
// if none is configured.
func (t *gossipTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	bound := t.mux.tcp.Addr().(*net.TCPAddr)
	if port == 0 {
		port = bound.Port
	}
	if ip == "" {
		if bound.IP.IsUnspecified() {
			return nil, 0,
				fmt.Errorf("no advertise address: the HA port is bound to all addresses, so set the one that other nodes use")
		}
		return shorten(bound.IP), port, nil
	}
	parsed := net.ParseIP(ip)
	if parsed == nil {
		return nil, 0, fmt.Errorf("advertise address %q is not an IP address", ip)
	}
	return shorten(parsed), port, nil
}

// shorten converts an IPv4 address to four bytes, the form that memberlist
// compares.
func shorten(ip net.IP) net.IP {
	if v4 := ip.To4(); v4 != nil {
		return v4
	}
	return ip
}

// WriteTo sends a packet.
func (t *gossipTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends a packet and returns the time of sending.
func (t *gossipTransport) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	if t.closed.Load() {
		return time.Time{}, ErrClosed
	}
	to, err := net.ResolveUDPAddr("udp", addr.Addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = t.udp.WriteTo(b, to)
	return time.Now(), err
}

// PacketCh returns the channel of received packets. It is never closed.
func (t *gossipTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout opens a stream.
func (t *gossipTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout opens a stream.
func (t *gossipTransport) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.closed.Load() {
		return nil, ErrClosed
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.mux.Dial(ctx, addr.Addr, ALPNGossip)
}

// StreamCh returns the channel of accepted streams. It is never closed.
func (t *gossipTransport) StreamCh() <-chan net.Conn { return t.conns }

// Shutdown stops packets and streams, closes the open streams and waits for the
// goroutines. The Mux keeps the UDP socket. Further calls do nothing.
func (t *gossipTransport) Shutdown() error {
	t.once.Do(func() {
		t.closed.Store(true)
		close(t.done)
		_ = t.streams.Close()
		// This wakes the reader. The socket may already be closed.
		_ = t.mux.udp.SetReadDeadline(time.Unix(1, 0))
		t.mux.closeConns(ALPNGossip)
	})
	t.wg.Wait()
	return nil
}

// readPackets passes packets to memberlist. If memberlist is too slow it drops and
// counts them, because gossip tolerates losses and the reader must not block.
func (t *gossipTransport) readPackets() {
	buf, scratch := make([]byte, maxPacket), make([]byte, maxPacket)
	for {
		n, from, err := t.udp.ReadFrom(buf)
		at := time.Now()
		if t.closed.Load() || t.mux.ctx.Err() != nil {
			return
		}
		if err != nil {
			if os.IsTimeout(err) {
				continue
			}
			if t.mux.quiet.Allow("udp") {
				t.mux.logger.Error("cannot read gossip packets", "error", err)
			}
			select {
			case <-t.done:
				return
			case <-t.mux.ctx.Done():
				return
			case <-time.After(pace.RetryUrgent.First):
			}
			continue
		}
		// memberlist would also notice, but at a higher cost and with a log line
		// for each packet.
		if !t.mux.Identity().opens(buf[:n], scratch) {
			t.mux.stats.packetsForeign.Add(1)
			if source := sourceOf(from).String(); t.mux.quiet.Allow("packet " + source) {
				t.mux.logger.Warn("gossip packet dropped: none of our keys decrypts it; "+
					"further ones from this source are not logged for a minute", "from", source)
			}
			continue
		}
		packet := &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: from, Timestamp: at}
		select {
		case t.packets <- packet:
		default:
			t.mux.stats.packetsDropped.Add(1)
		}
	}
}

func (t *gossipTransport) acceptStreams() {
	for {
		c, err := t.streams.Accept()
		if err != nil {
			return
		}
		select {
		case t.conns <- c:
		case <-t.done:
			_ = c.Close()
			return
		}
	}
}
