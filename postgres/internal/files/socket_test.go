package files

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// failsOnce is a listener of a process that has run out of file descriptors for a moment.
type failsOnce struct {
	net.Listener
	failed, closed bool
}

func (l *failsOnce) Accept() (net.Conn, error) {
	if !l.failed {
		l.failed = true
		return nil, syscall.EMFILE
	}
	if l.closed {
		return nil, net.ErrClosed
	}
	conn, _ := net.Pipe()
	return conn, nil
}

func TestAcceptOutlastsAnError(t *testing.T) {
	l := &failsOnce{}
	if Serve(t.Context(), l, func(net.Conn) { l.closed = true }); !l.closed {
		t.Error("no connection is accepted after the error")
	}
}

func TestSocketIsMadeAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s, err := Account{}.OpenSocket(path)
	if err != nil {
		t.Fatal(err)
	}
	accepted := make(chan error)
	go func() {
		s.Serve(func(conn *net.UnixConn) { accepted <- conn.Close() })
		accepted <- net.ErrClosed
	}()
	for name, damage := range map[string]func() error{
		"nothing":  func() error { return nil },
		"removed":  func() error { return os.Remove(path) },
		"replaced": func() error { return errors.Join(os.Remove(path), os.WriteFile(path, nil, 0o600)) },
		"closed":   func() error { return os.Chmod(path, 0) },
	} {
		if err := errors.Join(damage(), s.Repair()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		conn, err := net.Dial("unix", path)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if info, _ := os.Stat(path); <-accepted != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: no connection is accepted, or the mode is %v", name, info.Mode())
		}
		conn.Close()
	}
	if s.Close(); <-accepted == nil || s.Repair() != nil || Exists(path) {
		t.Error("the socket is open after Close")
	}
}
