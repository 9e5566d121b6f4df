package rawio

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"
)

func socketPair(t testing.TB) (a, b *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if a, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr)); err == nil {
		b, err = l.AcceptTCP()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

func TestSocketIsAConn(t *testing.T) {
	nettest.TestConn(t, func() (_, _ net.Conn, stop func(), _ error) {
		a, b := socketPair(t)
		return Wrap(a), Wrap(b), func() { a.Close(); b.Close() }, nil
	})
}

//test:long
func TestSocketWritesMoreThanTheKernelTakes(t *testing.T) {
	a, b := socketPair(t)
	sent := make([]byte, 32<<20)
	rand.NewChaCha8([32]byte{}).Read(sent)
	go func() {
		defer a.Close()
		if n, err := Wrap(a).Write(sent); n != len(sent) || err != nil {
			t.Errorf("wrote %d bytes: %v", n, err)
		}
	}()
	if got, err := io.ReadAll(Wrap(b)); !bytes.Equal(got, sent) || err != nil {
		t.Errorf("read %d of %d bytes, or other ones: %v", len(got), len(sent), err)
	}
}

func TestSocketHasTheUsualErrors(t *testing.T) {
	a, b := socketPair(t)
	near, far := Wrap(a), Wrap(b)
	expect := func(op string, want error, call func([]byte) (int, error)) {
		t.Helper()
		var failed *net.OpError
		if n, err := call([]byte{1}); n != 0 || !errors.Is(err, want) || !errors.As(err, &failed) || failed.Op != op {
			t.Errorf("%s: got %d and %v, want %v", op, n, err, want)
		}
	}
	_ = near.SetDeadline(time.Now().Add(time.Millisecond))
	expect("read", os.ErrDeadlineExceeded, near.Read)
	expect("write", os.ErrDeadlineExceeded, near.Write)
	_, _, _ = near.SetDeadline(time.Time{}), b.SetLinger(0), far.Close()
	expect("read", syscall.ECONNRESET, near.Read)
	expect("write", syscall.EPIPE, near.Write)
	expect("read", net.ErrClosed, far.Read)
	expect("write", net.ErrClosed, far.Write)
}

// The race detector fails this test unless it knows that a message orders its sender and its receiver.
func TestMessageOrdersMemory(t *testing.T) {
	a, b := socketPair(t)
	shared := 0
	go func() {
		shared = 1
		_, _ = Wrap(a).Write([]byte{1})
	}()
	if _, err := Wrap(b).Read(make([]byte, 1)); err != nil || shared != 1 {
		t.Errorf("got %d and %v", shared, err)
	}
}

// BenchmarkHeartbeat reports the processor time of a message and its answer in a process that is otherwise idle.
func BenchmarkHeartbeat(b *testing.B) {
	used := func() int64 {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return u.Utime.Nano() + u.Stime.Nano()
	}
	plain := func(c net.Conn) net.Conn { return c }
	for name, wrap := range map[string]func(net.Conn) net.Conn{"rawio": Wrap, "net": plain} {
		b.Run(name, func(b *testing.B) {
			one, other := socketPair(b)
			near, far := wrap(one), struct{ io.ReadWriter }{wrap(other)} // hides splice from io.Copy
			go func() { _, _ = io.Copy(far, far) }()
			message, tick, before := make([]byte, 100), time.Tick(20*time.Millisecond), used()
			for b.Loop() {
				<-tick
				_, _ = near.Write(message)
				if _, err := io.ReadFull(near, message); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(used()-before)/float64(b.N), "cpu-ns/op")
		})
	}
}
