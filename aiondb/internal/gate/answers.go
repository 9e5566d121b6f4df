package gate

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// headerBytes is the size of the type and the length of a message.
	headerBytes = 5
	// keptBytes is how much of an answer the gate looks at.
	keptBytes = 64
)

// request is a message to the server that awaits its answers.
type request struct {
	kind byte // the type of the message
	effects
	hidden    bool    // it is the gate's own, and the client gets none of its answers
	continued bool    // another part of the same script follows unless this one fails
	held      bool    // it is wrapped, and its answers wait for the commit
	denial    *denial // what the client gets in place of the server's error
	shift     int     // the characters of its script that come before it

	// Under answers.mu.
	done, failed       bool
	copying, copyEnded bool
	lastTag            string // if it is about a savepoint
	value              string // the first of a hidden request's last row
	suspended          bool   // its portal has more rows
	rolledBack         bool   // it was completed with the tag ROLLBACK
	answer             []byte // of a held request, without its error
	failure            []byte // the ErrorResponse of a held or hidden request
}

// takesData reports whether the server waits for the data of a COPY. The caller holds answers.mu.
func (r *request) takesData() bool { return r.copying && !r.copyEnded && !r.failed && !r.done }

func (r *request) executes() bool { return r.kind == 'Q' || r.kind == 'E' }

// answers follows the messages of a server, however they are divided, and matches them with the requests. It keeps
// only their first bytes. One goroutine may add requests and wait for them, while another calls filter.
type answers struct {
	forgets func(what string)

	mu       sync.Mutex
	open     []*request
	changed  chan struct{} // closed when a request is done; nil if nobody waits
	skipping bool          // the server ignores all messages up to the next Sync
	status   byte          // of the last ReadyForQuery; 0 if the transaction may have changed since
	begun    bool          // a transaction is certainly open
	aborted  bool          // the server refuses all but the end of the transaction
	unsure   bool          // begun may be false although a transaction is open
	erred    bool          // a statement of the transaction has failed
	denied   bool          // the gate has caused erred, perhaps by a failed Parse, which aborts no transaction
	owed     int           // see owe
	steered  bool          // see requests.steer
	turn     *request      // whose end is that of the session's turn; may be nil

	backlog    []byte        // for the client
	arrived    chan struct{} // has an element when take has news
	confirming bool          // the result of take waits for a confirmation
	passing    bool          // it has not reached the client yet
	closed     bool          // the server sends no more
	fault      error         // of filter

	head   [keptBytes]byte
	seen   int64   // bytes of the present message
	adrift bool    // a COPY has broken off, and the server answers an unknown number of its messages
	hiding bool    // the present message
	keeper *[]byte // where a hidden message is kept; may be nil
}

// expect adds a request before it is sent.
func (a *answers) expect(r *request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.skipping = a.skipping && r.kind != 'S'; a.skipping {
		r.done, r.failed = true, true
		return
	}
	a.open, a.status = append(a.open, r), 0
}

// await waits until a condition holds, which it checks with mu held.
func (a *answers) await(ctx context.Context, condition func() bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for !condition() {
		if a.changed == nil {
			a.changed = make(chan struct{})
		}
		changed := a.changed
		a.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		if a.mu.Lock(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// idle reports whether all requests are answered, and no transaction is open.
func (a *answers) idle() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.quiet()
}

// quiet is idle for a caller that holds mu.
func (a *answers) quiet() bool { return a.seen == 0 && len(a.open)+a.owed == 0 && a.status == 'I' }

// outside reports whether the server certainly has no request and no transaction.
func (a *answers) outside() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.open) == 0 && a.status == 'I'
}

// lastStatus returns the status of the transaction, if the server's last answer was a ReadyForQuery.
func (a *answers) lastStatus() byte {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.status
}

// ended reports whether a request has failed or is done.
func (a *answers) ended(r *request) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return r.done || r.failed
}

// waiting reports whether the client lacks an answer.
func (a *answers) waiting() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.delivered() || a.owed > 0
}

// size returns the size of the present message, as far as it is known.
func (a *answers) size() int64 {
	if a.seen < headerBytes {
		return headerBytes
	}
	return max(headerBytes, 1+int64(binary.BigEndian.Uint32(a.head[1:])))
}

// filter takes the next bytes of the server, and appends those for the client to out. The caller holds mu.
func (a *answers) filter(out, b []byte) ([]byte, error) {
	for len(b) > 0 {
		if a.seen == 0 {
			out = a.begin(out, b[0])
		}
		n := min(int64(len(b)), a.size()-a.seen)
		copy(a.head[min(a.seen, keptBytes):], b[:n])
		if !a.hiding {
			out = append(out, b[:n]...)
		} else if a.keeper != nil {
			*a.keeper = append(*a.keeper, b[:n]...)
		}
		if a.seen, b = a.seen+n, b[n:]; a.seen < a.size() {
			continue
		}
		body := a.head[headerBytes:min(a.seen, keptBytes)]
		if a.seen = 0; len(a.open) == 0 {
			a.open = append(a.open, &request{}) // of no kind: it ends with this message
		}
		if r := a.open[0]; r.shift > 0 && a.keeper == &r.failure {
			if r.failure = shifted(r.failure, r.shift); !r.held {
				out, r.failure = append(out, r.failure...), nil
			}
		} else if r.hidden && a.keeper == &r.answer {
			out = append(out, withoutOwnNotices(r.answer)...) // those of a block may come with the next statement
		}
		if err := a.end(a.open[0], a.head[0], body); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// begin decides whether the client gets a message, and adds what the gate has to say before it.
func (a *answers) begin(out []byte, kind byte) []byte {
	if a.hiding, a.keeper = false, nil; len(a.open) == 0 || kind == 'A' || kind == 'S' { // those come at any time
		return out
	}
	r := a.open[0]
	if r.held {
		out = a.hold(r, out, kind)
	}
	switch {
	case kind == 'N' && r.hidden:
		a.hiding, a.keeper, r.answer = true, &r.answer, nil
	case kind == 'N':
	case r.hidden && kind == 'E':
		a.hiding, a.keeper = true, &r.failure
	case r.hidden, kind == 'Z' && r.continued && !r.failed:
		a.hiding = true
	case kind == 'E' && r.denial != nil:
		a.hiding, out = true, append(out, r.denial.message()...)
	case kind == 'E' && r.refusal != "":
		a.hiding = true
		out, _ = report("ERROR", stateUnsupported, r.refusal).Encode(out) // cannot fail
	case kind == 'E' && r.shift > 0 && !r.held:
		a.hiding, a.keeper = true, &r.failure
	case kind == 'C' && r.forgotten != "":
		a.forgets(r.forgotten)
		out, _ = (*pgproto3.NoticeResponse)(report("WARNING", stateWarning, "AionDB keeps "+r.forgotten+
			" only in memory: this change is lost at the next failover or restart")).Encode(out) // cannot fail
		r.forgotten = ""
	}
	return out
}

// shifted moves the position in an ErrorResponse.
func shifted(failure []byte, by int) []byte {
	var e pgproto3.ErrorResponse
	if e.Decode(failure[headerBytes:]) != nil || e.Position == 0 {
		return failure
	}
	e.Position += int32(by) //nolint:gosec // at most maxRequestBytes
	return encode(&e)
}

// hold keeps a message of a wrapped statement, unless the client needs it for its part in COPY.
func (a *answers) hold(r *request, out []byte, kind byte) []byte {
	switch {
	case kind == 'G', kind == 'E' && r.takesData():
		out, r.answer = append(out, r.answer...), nil
	case kind == 'E':
		a.hiding, a.keeper = true, &r.failure
	case kind == 'Z':
		a.hiding = true
	default:
		a.hiding, a.keeper = true, &r.answer
	}
	return out
}

// lastAnswers has the types of the messages that end a request of the extended protocol, by its type.
var lastAnswers = map[byte]string{'P': "1", 'B': "2", 'C': "3", 'D': "Tn", 'E': "CIs"}

// end takes the first bytes of a whole message, which belongs to the oldest open request.
func (a *answers) end(r *request, kind byte, body []byte) error {
	last, extended := lastAnswers[r.kind]
	switch kind {
	case 'C':
		if err := a.complete(r, bytes.TrimSuffix(body, []byte{0})); err != nil {
			return err
		}
	case 'D':
		if r.hidden {
			r.value = string(body[min(2+4, len(body)):])
		}
	case 's':
		r.suspended = true
	case 'G':
		r.copying, r.copyEnded = true, false
		a.finish(0)
	case 'E':
		has := func(state string) bool { return bytes.Contains(body, []byte("\x00C"+state)) }
		a.adrift = a.adrift || r.kind == 'Q' && r.copying && (!r.copyEnded || has(stateProtocol))
		a.fail(r, extended, has(stateAborted))
		return nil
	case 'Z':
		a.status = a.head[headerBytes]
		a.begun, a.aborted, a.unsure = a.status != 'I', a.status == 'E', false
		a.erred = a.erred && (a.aborted || a.denied && a.begun)
		if a.denied = a.denied && a.erred; len(a.open) > 1 { // the next request may begin a transaction
			a.status = 0
		}
	}
	if r.kind == 0 || kind == 'Z' && !extended || bytes.IndexByte([]byte(last), kind) >= 0 {
		a.finish(1)
	}
	return nil
}

// complete takes the tag of a statement. It fails for a savepoint that the gate has not seen coming.
func (a *answers) complete(r *request, tag []byte) error {
	a.begun = string(tag) == "BEGIN" || a.begun && !r.ends
	a.unsure, r.rolledBack = a.unsure || r.ends, string(tag) == tagRollback
	switch r.lastTag = ""; string(tag) {
	case tagRollback:
		if a.aborted, a.erred = false, false; r.ends && r.tag != tagRollback {
			return nil
		}
	case tagSavepoint, tagRelease:
	case "COMMIT":
		a.aborted, a.erred = false, false
		return nil
	default:
		return nil
	}
	if r.lastTag = string(tag); r.lastTag != r.tag {
		return fmt.Errorf("%w: the server has completed an unexpected %s", errUntracked, tag)
	}
	return nil
}

// fail takes an error.
func (a *answers) fail(r *request, extended, aborted bool) {
	a.denied = a.denied || r.denial != nil || r.refusal != ""
	r.failed, a.erred = true, a.erred || a.denied || r.executes()
	if r.copying && !r.copyEnded && len(a.open) > 1 { // the server has taken the next request for data
		a.open[1].done, a.open[1].failed = true, true
		a.open = slices.Delete(a.open, 1, 2)
	}
	switch {
	case r.kind == 0:
		a.finish(1)
	case !extended:
	case aborted && a.aborted && r.kind != 'D': // AionDB then sends ReadyForQuery at once, and skips nothing
		a.finish(1)
		a.open = slices.Insert(a.open, 0, &request{kind: 'S', hidden: r.hidden || r.held})
	default:
		n := slices.IndexFunc(a.open, func(r *request) bool { return r.kind == 'S' })
		if a.skipping = n < 0; a.skipping {
			n = len(a.open)
		}
		for _, skipped := range a.open[:n] {
			skipped.failed = true
		}
		a.finish(n)
	}
}

// finish ends the oldest requests.
func (a *answers) finish(n int) {
	for i, r := range a.open[:n] {
		r.done, a.open[i] = true, nil
	}
	if a.open = a.open[n:]; a.changed != nil {
		close(a.changed)
		a.changed = nil
	}
}
