package sim

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// errDead is returned by everything in a crashed process.
var errDead = errors.New("the process is dead")

// gate stops the goroutines of a paused process. They pass it at every message, disk
// write, log line, call of the database, and look of the driver at its lease. Between two
// of these points a goroutine continues, as if the SIGSTOP arrived a little later. Timers
// continue too, and have expired when the process resumes.
type gate struct {
	shut atomic.Pointer[chan struct{}] // closed when the pause ends; nil: there is none
	dead chan struct{}                 // closed by the crash
}

func newGate() *gate { return &gate{dead: make(chan struct{})} }

// pass waits while the process is paused. It returns errDead if the process has crashed.
func (g *gate) pass() error { return g.passUnless(nil) }

// passUnless is pass, and returns errUnreachable if closed is closed during the pause.
func (g *gate) passUnless(closed <-chan struct{}) error {
	for {
		select {
		case <-g.dead:
			return errDead
		default:
		}
		shut := g.shut.Load()
		if shut == nil {
			return nil
		}
		select {
		case <-*shut:
		case <-closed:
			return errUnreachable
		case <-g.dead:
			return errDead
		}
	}
}

// pause pauses the process. It returns false if the process is paused already.
func (g *gate) pause() bool {
	shut := make(chan struct{})
	return g.shut.CompareAndSwap(nil, &shut)
}

func (g *gate) resume() {
	if shut := g.shut.Swap(nil); shut != nil {
		close(*shut)
	}
}

func (g *gate) paused() bool { return g.shut.Load() != nil }

func (g *gate) isDead() bool {
	select {
	case <-g.dead:
		return true
	default:
		return false
	}
}

// sleep waits for d and then passes the gate. It returns early if the process crashes.
func (g *gate) sleep(d time.Duration) error {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-g.dead:
			return errDead
		}
	}
	return g.pass()
}

// gatedLog is a logger that blocks while the process is paused. Raft and the driver log
// before most of their decisions.
type gatedLog struct {
	hclog.Logger // discards
	gate         *gate
	receive      func(line string, args []any) // receives every line; may be nil
}

func (l *gatedLog) line(msg string, args []any) {
	_ = l.gate.pass()
	if l.receive != nil {
		l.receive(msg, args)
	}
}

func (l *gatedLog) Trace(msg string, args ...any)              { l.line(msg, args) }
func (l *gatedLog) Debug(msg string, args ...any)              { l.line(msg, args) }
func (l *gatedLog) Info(msg string, args ...any)               { l.line(msg, args) }
func (l *gatedLog) Warn(msg string, args ...any)               { l.line(msg, args) }
func (l *gatedLog) Error(msg string, args ...any)              { l.line(msg, args) }
func (l *gatedLog) Log(_ hclog.Level, msg string, args ...any) { l.line(msg, args) }
func (l *gatedLog) Named(string) hclog.Logger                  { return l }
func (l *gatedLog) ResetNamed(string) hclog.Logger             { return l }
func (l *gatedLog) With(...any) hclog.Logger                   { return l }
