package transport

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

func quietPair(t *testing.T) (near, far quietConn) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = dialed.Close(), accepted.Close() })
	return quiet(dialed), quiet(accepted)
}

func TestQuietConnCarriesMoreThanItsBuffers(t *testing.T) {
	near, far := quietPair(t)
	sent := make([]byte, 16<<20)
	_, _ = rand.Read(sent)
	written := make(chan error)
	go func() {
		n, err := near.Write(sent)
		if n != len(sent) {
			err = errors.Join(err, io.ErrShortWrite)
		}
		written <- errors.Join(err, near.CloseWrite())
	}()
	got, err := io.ReadAll(far)
	if err = errors.Join(err, <-written); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("got %d of %d bytes, equal: %t, %v", len(got), len(sent), bytes.Equal(got, sent), err)
	}
}

func TestQuietConnHasTheUsualErrors(t *testing.T) {
	near, far := quietPair(t)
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
	_, _, _ = near.SetDeadline(time.Time{}), far.SetLinger(0), far.Close()
	expect("read", syscall.ECONNRESET, near.Read)
	expect("write", syscall.EPIPE, near.Write)
	expect("read", net.ErrClosed, far.Read)
	expect("write", net.ErrClosed, far.Write)
}
