package gate

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// maxRequestBytes is the server's limit for a message.
	maxRequestBytes = 8 << 20
	// maxNamed limits the prepared statements and portals of a session whose effects the gate keeps.
	maxNamed = 4096
	// refusedSQL replaces a text that the gate refuses, so that the server fails the transaction.
	refusedSQL = "refused by aiondb-ha"
)

// requests passes the messages of a client to the server.
type requests struct {
	*session
	in  *bufio.Reader
	out *bufio.Writer

	statements, portals map[string]effects // only those with effects
	savepoints          []savepoint
	executing           *request // the last one with statements
	unsettled           *request // a statement about a savepoint, whose result the gate has not looked at
	turns
}

func newRequests(s *session) *requests {
	return &requests{session: s, in: bufio.NewReaderSize(s.client, requestBytes),
		out: bufio.NewWriterSize(s.server, requestBytes), statements: map[string]effects{}, portals: map[string]effects{}}
}

// run returns why the session ends.
func (q *requests) run() error {
	for {
		message, err := q.read()
		if err == nil {
			err = q.pass(message)
		}
		if err != nil {
			return err
		}
	}
}

// read returns the next message, which is valid until the next call.
func (q *requests) read() ([]byte, error) {
	if message := q.unread; message != nil {
		q.unread = nil
		return message, nil
	}
	header, err := q.peek(headerBytes)
	if err != nil {
		return nil, err
	}
	size := 1 + int(binary.BigEndian.Uint32(header[1:]))
	switch {
	case size < headerBytes || size > headerBytes+maxRequestBytes:
		return nil, fmt.Errorf("%w: a message has %d bytes, and AionDB accepts at most %d: send less at once", errLimit,
			size, maxRequestBytes)
	case size > requestBytes:
		message := make([]byte, size)
		if err = q.flush(); err == nil {
			_, err = io.ReadFull(q.in, message)
		}
		return message, err
	}
	message, err := q.peek(size)
	_, _ = q.in.Discard(len(message)) // cannot fail for buffered bytes
	return message, err
}

// peek sends what it has collected before it waits for the client.
func (q *requests) peek(n int) ([]byte, error) {
	if q.in.Buffered() < n {
		if err := q.flush(); err != nil {
			return nil, err
		}
	}
	return q.in.Peek(n)
}

// flush reports no error of the connection: the server may have sent the reason, which ends the session.
func (q *requests) flush() error {
	if q.out.Flush() != nil {
		<-q.ctx.Done()
		return context.Cause(q.ctx)
	}
	return nil
}

// send collects a message for the server. The request is nil if no answer follows.
func (q *requests) send(r *request, message []byte) {
	if r != nil {
		if r.tag != "" {
			q.unsettled = r
		}
		if r.executes() {
			q.executing = r
		}
		q.gate.cfg.Traffic.count(r)
		q.answers.expect(r)
	}
	_, _ = q.out.Write(message) // flush gets the error too
}

// await waits until the answers meet a condition. Before it waits, it sends what it has collected.
func (q *requests) await(condition func() bool) error {
	q.answers.mu.Lock()
	met := condition()
	if q.answers.mu.Unlock(); met {
		return nil
	}
	if err := q.flush(); err != nil {
		return err
	}
	return q.answers.await(q.ctx, condition)
}

func query(sql string) []byte { return encode(&pgproto3.Query{String: sql}) }

// cut returns the string at the start of b, and the bytes after it.
func cut(b []byte) (text string, rest []byte) {
	before, rest, _ := bytes.Cut(b, []byte{0})
	return string(before), rest
}

func (q *requests) pass(message []byte) error {
	kind := message[0]
	if kind == 'S' || kind == 'X' {
		q.skips = false
	} else if q.skips {
		return nil
	}
	switch kind {
	case 'X': // Terminate: the client may close its side next, which ends the session
		err := q.await(q.answers.delivered)
		q.send(nil, message)
		return err
	case 'H', 'p': // Flush and a password have no answer
		q.send(nil, message)
		return nil
	case 'd', 'c', 'f':
		return q.passData(message)
	}
	if !q.gate.work(q.session) {
		return context.Cause(q.ctx)
	}
	if kind != 'S' {
		if err := q.settle(); err != nil {
			return err
		}
	}
	drafted := len(q.drafts.tables)+len(q.drafts.labels) > 0 || q.drafts.cypher
	if (len(q.savepoints) > 0 || q.began != nil || q.defined || drafted) && q.answers.idle() {
		q.savepoints, q.began, q.defined, q.drafts = nil, nil, false, drafts{}
	}
	if kind == 'Q' {
		return q.passScript(message)
	}
	return q.passExtended(message)
}

// passData sends a message with data for COPY if the server takes data. AionDB would answer any other with an error
// that belongs to no request.
func (q *requests) passData(message []byte) error {
	r, takes := q.executing, false
	if r == nil {
		return nil
	}
	started := func() bool {
		takes = r.takesData()
		r.copyEnded = r.copyEnded || takes && message[0] != 'd' && q.answers.open[len(q.answers.open)-1] == r
		return r.copying || r.failed || r.done
	}
	if err := q.await(started); err != nil || !takes {
		return err
	}
	q.send(nil, message)
	return nil
}

func (q *requests) divide(sql string) []part {
	parts := divide(sql, func(name string) bool { return q.statements[name].tag != "" })
	for _, p := range parts {
		if p.roles && strings.Contains(strings.ToLower(p.sql), q.gate.cfg.OwnUser()) {
			return []part{{sql, effects{refusal: refusedRole}}}
		}
	}
	return parts
}

// passScript sends a script in parts, so that the gate can act after each statement about a savepoint, and before each
// commit.
func (q *requests) passScript(message []byte) error {
	sql, _ := cut(message[headerBytes:])
	parts := q.divide(sql)
	if q.scheduler != nil && parts[0].refusal == "" {
		if pieces := split(sql); len(pieces) > 1 {
			parts = nil
			for _, piece := range pieces {
				parts = append(parts, q.divide(piece)...)
			}
		}
	}
	if len(parts) == 1 {
		return q.passPart(&request{kind: 'Q', effects: parts[0].effects}, sql, message)
	}
	q.answers.owe(1)
	before := 0
	for i, p := range parts {
		r := &request{kind: 'Q', effects: p.effects, continued: i < len(parts)-1, shift: before}
		before += utf8.RuneCountInString(p.sql)
		err := q.passPart(r, p.sql, query(p.sql))
		if err == nil && r.continued {
			err = cmp.Or(q.complete(r), q.settle())
		}
		if err != nil {
			return err
		} else if !r.continued || r.failed {
			break
		}
	}
	q.repay()
	return nil
}

func (q *requests) passPart(r *request, sql string, message []byte) error {
	if typed, refusal := q.review(sql, r.effects); refusal != "" {
		r.effects = effects{refusal: refusal}
		q.send(r, query(refusedSQL))
		return nil
	} else if typed != sql {
		sql, message = typed, query(typed)
	}
	if err := cmp.Or(q.guardCommit(r.effects), q.clearFor(r)); err != nil {
		return err
	}
	if q.scheduler == nil {
		q.send(r, message)
		return nil
	}
	err := q.submit(statementRequest{r, message, &text{sql: sql}})
	q.batch, q.lastBind = q.batch+1, q.lastBind[:0]
	return err
}

// passExtended sends a message of the extended protocol, and carries the effects of a text on to its Execute.
func (q *requests) passExtended(message []byte) error {
	r := &request{kind: message[0]}
	name, rest := cut(message[headerBytes:])
	var e effects
	switch r.kind {
	case 'P':
		if e, message = q.checkParse(message); e.refusal != "" {
			r.refusal = e.refusal
			break
		}
		keep(q.statements, name, e)
	case 'B':
		statement, _ := cut(rest)
		e = q.statements[statement]
		keep(q.portals, name, e)
	case 'E':
		e = q.portals[name]
		r.effects = e
		delete(q.portals, name)
	case 'C':
		if statement, ok := strings.CutPrefix(name, "S"); ok {
			delete(q.statements, statement)
		} else {
			delete(q.portals, strings.TrimPrefix(name, "P"))
		}
	}
	if len(q.statements)+len(q.portals) > maxNamed {
		return fmt.Errorf("%w: over %d prepared statements and portals are no queries: close some", errLimit, maxNamed)
	}
	if err := cmp.Or(q.guardCommit(e), q.clearFor(r)); err != nil {
		return err
	}
	switch {
	case q.scheduler != nil && r.kind == 'E':
		return q.submit(statementRequest{r, message, q.lookUp(&q.bound, name)})
	case r.kind == 'D' && q.unbound && len(q.lastBind) > 0 && name == "P"+portalOf(q.lastBind):
		return q.describeClosed(r, message, name[1:])
	case q.scheduler != nil:
		q.noteTexts(r, message)
	case r.defines:
		return q.define(r, message)
	}
	q.send(r, message)
	return nil
}

// checkParse returns the effects of a Parse, and the message that the server gets.
func (q *requests) checkParse(message []byte) (effects, []byte) {
	name, rest := cut(message[headerBytes:])
	sql, _ := cut(rest)
	e := q.divide(sql)[0].effects // the server prepares no script
	before := q.drafts.clone()    // only an Execute defines anything
	typed, refusal := q.review(sql, e)
	q.drafts = before
	if e.refusal = refusal; refusal != "" {
		return e, encode(&pgproto3.Parse{Name: name, Query: refusedSQL})
	}
	if typed != sql {
		if parse := new(pgproto3.Parse); parse.Decode(message[headerBytes:]) == nil {
			parse.Query = typed
			return e, encode(parse)
		}
	}
	return e, message
}

// define executes a statement that changes the catalog, if no scheduler wraps it. Outside a transaction, the extended
// protocol commits each of its steps alone, so a round that has one waits for the rest; see Gate.AwaitDefinitions. No
// answer of this session may wait for that round meanwhile.
func (q *requests) define(r *request, message []byte) error {
	a, inTransaction := &q.answers, false
	err := q.await(func() bool {
		inTransaction = a.begun
		return a.delivered()
	})
	if err != nil {
		return err
	}
	if inTransaction {
		q.send(r, message)
		return nil
	}
	q.gate.definitions.add(1)
	defer q.gate.definitions.add(-1)
	q.send(r, message)
	return q.await(func() bool { return r.done })
}

func keep(named map[string]effects, name string, e effects) {
	if delete(named, name); e != (effects{}) {
		named[name] = e
	}
}
