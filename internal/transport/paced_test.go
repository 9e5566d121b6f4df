package transport

import (
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// slowLink runs a test on a paced connection with a deadline of 2 s. delivered stands in for the kernel.
func slowLink(t *testing.T, delivered func(time.Duration) uint64, test func(near, far net.Conn) error,
	want error, takes time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		a, far := net.Pipe()
		began := time.Now()
		near := &pacedConn{Conn: a, delivered: func() uint64 { return delivered(time.Since(began)) }}
		near.SetDeadline(began.Add(2 * time.Second))
		if err, took := test(near, far), time.Since(began); !errors.Is(err, want) || took != takes {
			t.Errorf("%v after %v, want %v after %v", err, took, want, takes)
		}
		a.Close()
		far.Close()
	})
}

// everySecond calls step once a second, so many times.
func everySecond(times int, step func()) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for range times {
		<-tick.C
		step()
	}
}

func TestDeadlinesFollowProgress(t *testing.T) {
	const chunks = 16
	nothing := func(time.Duration) uint64 { return 0 }
	write := func(taken int) func(near, far net.Conn) error {
		return func(near, far net.Conn) error {
			go everySecond(taken, func() { io.ReadFull(far, make([]byte, paceChunkBytes)) })
			_, err := near.Write(make([]byte, chunks*paceChunkBytes))
			return err
		}
	}
	read := func(sent int) func(near, far net.Conn) error {
		return func(near, far net.Conn) error {
			go everySecond(sent, func() { far.Write(make([]byte, paceChunkBytes)) })
			_, err := io.ReadFull(near, make([]byte, chunks*paceChunkBytes))
			return err
		}
	}
	for _, transfer := range []func(int) func(near, far net.Conn) error{write, read} {
		slowLink(t, nothing, transfer(chunks), nil, chunks*time.Second)
		slowLink(t, nothing, transfer(5), os.ErrDeadlineExceeded, 7*time.Second)
		slowLink(t, nothing, transfer(0), os.ErrDeadlineExceeded, 2*time.Second)
	}
	drains := func(since time.Duration) uint64 { return uint64(min(since, 10*time.Second).Milliseconds()) * 100 }
	slowLink(t, drains, read(0), os.ErrDeadlineExceeded, 12*time.Second)
	trickles := func(since time.Duration) uint64 { return uint64(since.Milliseconds()) }
	slowLink(t, trickles, read(0), os.ErrDeadlineExceeded, 2*time.Second)
}

func TestPastDeadlineEndsAPacedRead(t *testing.T) {
	slowLink(t, func(since time.Duration) uint64 { return uint64(since) }, func(near, _ net.Conn) error {
		time.AfterFunc(5100*time.Millisecond, func() { near.SetReadDeadline(time.Now()) })
		_, err := near.Read(make([]byte, 1))
		return err
	}, os.ErrDeadlineExceeded, 5100*time.Millisecond)
}

// A Read of TLS must survive its looks, and both ends must find their socket.
func TestPacedConnectionOfThePort(t *testing.T) {
	id := identity(t, "right")
	server, client := open(t, id, nil), open(t, id, nil)
	l := server.Stream(ALPNWAL)
	dialed, err := client.Dial(t.Context(), server.Addr().String(), ALPNWAL)
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	for _, pair := range [][2]net.Conn{{dialed, accepted}, {accepted, dialed}} {
		from, to := pair[0].(*peerConn), pair[1].(*peerConn).Paced()
		to.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		if _, err := to.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal(err)
		}
		to.SetReadDeadline(time.Time{})
		go from.Write(make([]byte, paceChunkBytes))
		if _, err := io.ReadFull(to, make([]byte, paceChunkBytes)); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the kernel counts the bytes", func() bool {
			return runtime.GOOS != "linux" || deliveredBytes(from.NetConn()) >= paceChunkBytes
		})
	}
}
