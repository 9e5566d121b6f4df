package proxy

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"syscall"
	"testing"

	"golang.org/x/net/nettest"
)

func socketPair(t *testing.T) (a, b *net.TCPConn) {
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

func TestQuickSocketIsAConn(t *testing.T) {
	nettest.TestConn(t, func() (_, _ net.Conn, stop func(), _ error) {
		a, b := socketPair(t)
		return quicken(a), quicken(b), func() { a.Close(); b.Close() }, nil
	})
}

func TestQuickSocketWritesMoreThanTheKernelTakes(t *testing.T) {
	a, b := socketPair(t)
	sent := make([]byte, 32<<20)
	rand.NewChaCha8([32]byte{}).Read(sent)
	go func() {
		defer a.Close()
		if n, err := quicken(a).Write(sent); n != len(sent) || err != nil {
			t.Errorf("wrote %d bytes: %v", n, err)
		}
	}()
	if got, err := io.ReadAll(quicken(b)); !bytes.Equal(got, sent) || err != nil {
		t.Errorf("read %d of %d bytes, or other ones: %v", len(got), len(sent), err)
	}
}

// A login is tried again after such an error.
func TestQuickSocketReportsAReset(t *testing.T) {
	a, b := socketPair(t)
	a.SetLinger(0)
	a.Close()
	if _, err := quicken(b).Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) || !passes(err) {
		t.Errorf("got %v", err)
	}
	if _, err := quicken(b).Write([]byte{0}); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("got %v", err)
	}
}
