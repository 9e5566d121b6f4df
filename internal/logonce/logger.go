package logonce

import (
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

const (
	// burst is how many lines with the same message are logged in a row.
	burst = 5
	// pauseMin and pauseMax bound the time until the next one, which doubles each time. A
	// message that did not come for pauseMin is not a repetition.
	pauseMin, pauseMax = time.Minute, time.Hour
	// messages bounds the messages that are remembered.
	messages = 1024
)

// logger is an hclog.Logger that leaves out repeated messages.
type logger struct {
	hclog.Logger
	repeated *repeated // shared with the loggers that were made of this one
}

// Logger returns a logger that passes lines to out, except those whose message is repeated
// again and again. Of these it logs a few, and then one now and then, with the number of lines
// that were left out. The arguments of a line do not matter. Use it for libraries that log every
// attempt.
func Logger(out hclog.Logger, now func() time.Time) hclog.Logger {
	return &logger{out, &repeated{now: now, said: map[string]*message{}}}
}

func (l *logger) Log(level hclog.Level, text string, args ...any) {
	omitted, ok := l.repeated.allow(text)
	if !ok {
		return
	}
	if omitted > 0 {
		args = append(args[:len(args):len(args)], "omitted_lines", omitted)
	}
	l.Logger.Log(level, text, args...)
}

func (l *logger) Trace(text string, args ...any) { l.Log(hclog.Trace, text, args...) }
func (l *logger) Debug(text string, args ...any) { l.Log(hclog.Debug, text, args...) }
func (l *logger) Info(text string, args ...any)  { l.Log(hclog.Info, text, args...) }
func (l *logger) Warn(text string, args ...any)  { l.Log(hclog.Warn, text, args...) }
func (l *logger) Error(text string, args ...any) { l.Log(hclog.Error, text, args...) }

func (l *logger) With(args ...any) hclog.Logger  { return &logger{l.Logger.With(args...), l.repeated} }
func (l *logger) Named(name string) hclog.Logger { return &logger{l.Logger.Named(name), l.repeated} }
func (l *logger) ResetNamed(n string) hclog.Logger {
	return &logger{l.Logger.ResetNamed(n), l.repeated}
}

// repeated remembers the messages that were logged. It is safe for concurrent use.
type repeated struct {
	now func() time.Time

	mu   sync.Mutex
	said map[string]*message
}

type message struct {
	lines   int           // that were logged in a row
	omitted int           // since the last of them
	pause   time.Duration // until the next one
	next    time.Time
	last    time.Time // when the message last came, logged or not
}

// allow reports whether a line with this message may be logged now, and how many have been left
// out since the last one.
func (r *repeated) allow(text string) (omitted int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	m := r.said[text]
	if m == nil {
		if len(r.said) >= messages {
			clear(r.said)
		}
		m = &message{}
		r.said[text] = m
	}
	if now.Sub(m.last) >= pauseMin {
		m.lines, m.pause = 0, pauseMin
	}
	m.last = now
	switch {
	case m.lines < burst:
		m.lines++
	case now.Before(m.next):
		m.omitted++
		return 0, false
	default:
		m.pause = min(2*m.pause, pauseMax)
	}
	m.next = now.Add(m.pause)
	omitted, m.omitted = m.omitted, 0
	return omitted, true
}
