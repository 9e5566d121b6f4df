package stream

import (
	"encoding/binary"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A receiver asks for its last WAL file from the beginning, at each connection and again for each timeline. That is up
// to 16 MB before its first confirmation. So the relay asks the primary only for what follows the replica's WAL, and
// gives the receiver the head of the file from the replica's own disk.

// OwnWAL is the WAL of the server behind a relay, as it relates to the primary of an epoch.
type OwnWAL interface {
	// Lacks returns timelines up to that of the epoch whose history files are missing.
	Lacks(epoch protocol.Epoch) []protocol.Epoch
	// Head opens the WAL file that begins at from. Up to until, it has whole records that the primary has on a timeline.
	// Head returns nil if there are none, or if anything is in doubt.
	Head(epoch, timeline protocol.Epoch, from protocol.LSN) (file io.ReadCloser, until protocol.LSN)
	// Gap reports whether WAL is missing before from, so that a stream must not begin there.
	Gap(timeline protocol.Epoch, from protocol.LSN) bool
}

const (
	// walHead is the size of a message with WAL, without that WAL: after the type, the length and a letter come the
	// position of the WAL, the end of the sender's, and a time.
	walHead = messageHead + 1 + 3*8
	// walPiece is the most WAL in one message, as for PostgreSQL's own sender.
	walPiece = 128 << 10
	// postgresEra is the beginning of the year 2000, from which PostgreSQL counts, in microseconds since 1970.
	postgresEra = 946_684_800_000_000
)

// startCommand matches the command by which a receiver asks for WAL.
var startCommand = regexp.MustCompile(
	`^(START_REPLICATION(?: SLOT "\w+")?) ([0-9A-F]{1,8})/([0-9A-F]{1,8}) TIMELINE ([1-9]\d{0,9})\x00$`)

// start is such a command.
type start struct {
	verb     string // with the slot
	from     protocol.LSN
	timeline protocol.Epoch
}

func parseStart(command []byte) (_ start, is bool) {
	m := startCommand.FindSubmatch(command)
	if m == nil {
		return start{}, false
	}
	high, _ := strconv.ParseUint(string(m[2]), 16, 32) // all three have matched
	low, _ := strconv.ParseUint(string(m[3]), 16, 32)
	timeline, _ := strconv.ParseUint(string(m[4]), 10, 64)
	return start{verb: string(m[1]), from: protocol.LSN(high<<32 | low), timeline: protocol.Epoch(timeline)}, true
}

func (s start) command() []byte {
	return fmt.Appendf(nil, "%s %X/%X TIMELINE %d\x00", s.verb, uint64(s.from)>>32, uint64(s.from)&(1<<32-1), s.timeline)
}

// shortcut spares one stream round trips and WAL. The zero value spares nothing. It is safe for concurrent use.
type shortcut struct {
	own       OwnWAL   // nil: the primary sends all WAL
	questions []string // that were sent with the login
	cut       atomic.Bool
	last      start // owned by shorten

	mu      sync.Mutex
	answers map[string][]byte // by question
	head    *head             // for the last command; nil: that has not been changed
}

// head is WAL that a receiver has asked for, and that the primary was not asked for.
type head struct {
	file        io.ReadCloser
	from, until protocol.LSN
}

// answer returns what the primary has already said to a command, or nil.
func (c *shortcut) answer(command []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.answers[string(command)]
}

// shorten returns the command for the primary of an epoch. If that asks for less WAL, deliver adds the rest.
func (c *shortcut) shorten(epoch protocol.Epoch, command []byte) []byte {
	c.dropHead()
	s, is := parseStart(command)
	if is && s == c.last { // the replay has not accepted what it got
		c.own = nil
	}
	if !is || c.own == nil {
		return command
	}
	c.last = s
	file, until := c.own.Head(epoch, s.timeline, s.from)
	if file == nil {
		return command
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.head, s.from = &head{file: file, from: s.from, until: until}, until
	return s.command()
}

// takeHead returns the head, whose file the caller closes, or nil.
func (c *shortcut) takeHead() *head {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.head
	c.head = nil
	return h
}

// dropHead forgets a head for which no WAL has come, because the primary has refused.
func (c *shortcut) dropHead() {
	if h := c.takeHead(); h != nil {
		_ = h.file.Close()
	}
}

// greet passes on the answer to the login, when the answers to the questions have arrived too.
func (c *shortcut) greet(down io.Writer, up io.Reader, epoch protocol.Epoch) error {
	if len(c.questions) == 0 {
		return nil
	}
	greeting, answers, err := readAnswers(up, epoch, c.questions)
	c.mu.Lock()
	c.answers = answers
	c.mu.Unlock()
	_, _ = down.Write(greeting) // after an error, so does the next write
	return err
}

// deliver copies the messages of the primary, and shows them to note first. The head comes right after the message that
// begins the WAL. Nothing follows a head that is incomplete: the receiver would confirm a file with a hole.
func (c *shortcut) deliver(down io.Writer, up io.Reader, note func(kind byte, body []byte)) error {
	var due *head
	between := true // two messages
	tap := pgwire.Tap{Seen: func(kind byte, body []byte) {
		if note(kind, body); kind == 'W' {
			due = c.takeHead()
		}
		between = true
	}}
	for buffer := make([]byte, relayBuffer); ; {
		n, ended := up.Read(buffer)
		for rest := buffer[:n]; len(rest) > 0; {
			size, whole := 0, false
			for size < len(rest) && due == nil {
				if between && rest[size] == 'T' { // the row with the next timeline: the head is all that is left of this one
					if due = c.takeHead(); due != nil {
						whole = true
						break
					}
				}
				between = false
				size += tap.Next(rest[size:])
			}
			_, err := down.Write(rest[:size])
			if due != nil {
				if err == nil && whole {
					err = due.sendWhole(down, &c.cut, note)
				} else if err == nil {
					err = due.send(down, &c.cut)
				}
				_ = due.file.Close()
			}
			if err != nil {
				return err
			}
			rest, due = rest[size:], nil
		}
		if ended != nil {
			return ended
		}
	}
}

// sendWhole is send with the messages that begin and end the WAL, which a primary leaves out if it has none to add. So
// the receiver does all that it does after a plain stream: above all, it keeps the partial file out of the archive. The
// primary ignores its replies.
func (h *head) sendWhole(down io.Writer, cut *atomic.Bool, note func(kind byte, body []byte)) error {
	noted := io.MultiWriter(&pgwire.Tap{Seen: note}, down)
	_, err := noted.Write(pgwire.Message('W', make([]byte, 3)))
	if err == nil {
		err = h.send(down, cut)
	}
	if err == nil {
		_, err = noted.Write(pgwire.Message('c', nil))
	}
	return err
}

// send writes the head as a WAL sender would. It gives up when the stream is cut, because a fence waits.
func (h *head) send(down io.Writer, cut *atomic.Bool) error {
	buffer := make([]byte, walHead+walPiece)
	for at := h.from; at < h.until; at += walPiece {
		if cut.Load() {
			return io.ErrClosedPipe
		}
		size := min(h.until-at, walPiece)
		message := binary.BigEndian.AppendUint32(append(buffer[:0], 'd'), uint32(walHead-1+size))
		message = binary.BigEndian.AppendUint64(append(message, 'w'), uint64(at))
		message = binary.BigEndian.AppendUint64(message, uint64(h.until))
		message = binary.BigEndian.AppendUint64(message, uint64(time.Now().UnixMicro()-postgresEra)) //nolint:gosec // signed
		message = message[:walHead+size]
		if _, err := io.ReadFull(h.file, message[walHead:]); err != nil {
			return fmt.Errorf("read the head of a WAL file: %w", err)
		}
		if _, err := down.Write(message); err != nil {
			return err
		}
	}
	return nil
}
