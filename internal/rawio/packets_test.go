package rawio

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"
)

func TestPacketsAnswerTheirSender(t *testing.T) {
	for _, c := range []struct{ bound, peer net.IP }{
		{net.IPv4(127, 0, 0, 1), net.IPv4(127, 0, 0, 1)},
		{nil, net.IPv4(127, 0, 0, 1)}, // a socket for both families, where the machine has IPv6
		{net.IPv6loopback, net.IPv6loopback},
	} {
		peer, err := net.ListenUDP("udp", &net.UDPAddr{IP: c.peer})
		if err != nil && c.peer.To4() == nil {
			t.Log("this machine has no IPv6:", err)
			continue
		}
		socket, bindErr := net.ListenUDP("udp", &net.UDPAddr{IP: c.bound})
		if err = errors.Join(err, bindErr); err != nil {
			t.Fatal(err)
		}
		own, buf, limit := WrapPackets(socket), make([]byte, 16), time.Now().Add(time.Minute)
		_, _ = own.SetDeadline(limit), peer.SetDeadline(limit)
		_, _ = peer.WriteTo([]byte("ping"), &net.UDPAddr{IP: c.peer, Port: own.LocalAddr().(*net.UDPAddr).Port})
		n, from, err := own.ReadFrom(buf)
		if err != nil || string(buf[:n]) != "ping" || from.String() != peer.LocalAddr().String() {
			t.Fatalf("%v: got %q from %v: %v", c, buf[:n], from, err)
		}
		_, sendErr := own.WriteTo([]byte("ack"), from)
		if n, err = peer.Read(buf); sendErr != nil || string(buf[:n]) != "ack" {
			t.Errorf("%v: the peer got %q: %v, %v", c, buf[:n], sendErr, err)
		}
		if _, err := own.WriteTo(make([]byte, 1<<16), from); err == nil {
			t.Errorf("%v: a packet that is too large was sent", c)
		}
		_ = own.SetDeadline(time.Now().Add(time.Millisecond))
		if _, _, err := own.ReadFrom(buf); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%v: after the deadline: %v", c, err)
		}
		_, _ = own.Close(), peer.Close()
		if _, err := own.WriteTo(buf, from); !errors.Is(err, net.ErrClosed) {
			t.Errorf("%v: after Close: %v", c, err)
		}
	}
}
