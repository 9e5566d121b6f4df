package proxy

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/api"
)

// lead announces a new primary at an address.
func (r *rig) lead(address string) {
	r.t.Helper()
	r.announce(func(s *api.PrimaryState) { s.Epoch, s.Address = s.Epoch+1, address })
}

// valve leads to a server. While it is shut, the server's answers and its end of a connection are late.
type valve struct {
	shutting sync.RWMutex
	sent     atomic.Int64 // writes toward the server
	open     func()
}

// behindValve makes the server the primary behind a valve.
func (r *rig) behindValve() *valve {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(r.t, err)
	context.AfterFunc(r.t.Context(), func() { l.Close() })
	v := &valve{open: func() {}}
	r.t.Cleanup(func() { v.open() })
	go func() {
		for front, err := l.Accept(); err == nil; front, err = l.Accept() {
			if back, err := net.Dial("tcp", r.server); err == nil {
				go pump(back, front, func() { v.sent.Add(1) })
				go pump(front, back, func() { v.shutting.RLock(); defer v.shutting.RUnlock() })
			}
		}
	}()
	r.lead(l.Addr().String())
	return v
}

func (v *valve) shut() {
	v.shutting.Lock()
	v.open = sync.OnceFunc(v.shutting.Unlock)
}

// pump copies until from ends, and calls before after each read.
func pump(to io.WriteCloser, from io.Reader, before func()) {
	defer to.Close()
	for buf, err := make([]byte, 32<<10), error(nil); err == nil; {
		var n int
		n, err = from.Read(buf)
		before()
		to.Write(buf[:n])
	}
}

// pauseChores keeps the proxy from taking snapshots unasked, until the result is called.
func (r *rig) pauseChores() (resume func()) {
	set := func(spent time.Time) {
		r.chores.mu.Lock()
		defer r.chores.mu.Unlock()
		r.chores.spent = spent
	}
	set(time.Now().Add(time.Hour))
	return func() { set(time.Time{}) }
}

// only returns the one session, and its link.
func (r *rig) only() (*session, *link) {
	r.t.Helper()
	r.until("open", 1, func(*session) bool { return true })
	s := r.sessions.all()[0]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s, s.link
}
