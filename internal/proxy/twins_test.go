package proxy

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// customVariables are those of the tests, and those that PostgreSQL's regression suite sets.
var customVariables = []string{"app.a", "app.c", "app.d", "app.tenant",
	"custom.my_guc", "custom.my.qualified.guc", "nosuch.setting", "fk_self_ref.fail", "fk_err.flip"}

// withAndWithoutGuard runs a test on each server. Without the guard, the proxy knows the custom variables of the tests.
func withAndWithoutGuard(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Parallel()
	for _, name := range []string{"guarded", "plain"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, rigFor(t, name))
		})
	}
}

// rigFor returns a proxy before the server "guarded" or "plain". Its superuser session also shows whether the
// server has crashed.
func rigFor(t *testing.T, name string) *rig {
	server, cfg := realServers(t).guarded, Config{Server: "sslmode=disable"}
	if name == "plain" {
		server, cfg.CustomVariables = realServers(t).plain, customVariables
	}
	r := startRig(t, server, "127.0.0.1:0", cfg)
	admin := r.direct()
	r.admin = admin
	t.Cleanup(func() {
		if _, err := admin.query("select 1"); err != nil {
			t.Errorf("the server has crashed: %v", err)
		}
	})
	return r
}

// isolate gives the rig a database of its own. CREATE SCHEMA makes all sessions of a database parse their statements
// again, so that of another test could make twins differ.
func (r *rig) isolate() *rig {
	name := fmt.Sprint("d", names.Add(1))
	r.admin.must("create database " + name)
	r.login = []string{"dbname=" + name}
	r.admin = r.direct()
	r.admin.must("create schema other; grant usage on schema other to public")
	return r
}

// rest takes the snapshots that the proxy would take after idleDelay. It reports whether each session has one, and
// whether one of them cannot move.
func (r *rig) rest() (complete, obstacle bool) {
	complete = true
	for _, s := range r.sessions.all() {
		s.gate.Lock()
		s.settle(s.ctx)
		s.mu.Lock()
		if !s.ended {
			complete, obstacle = complete && s.snapshot != nil, obstacle || s.snapshot != nil && s.snapshot.obstacle != ""
		}
		s.mu.Unlock()
		s.gate.Unlock()
	}
	return complete, obstacle
}

// move replaces the primary when each session has its snapshot.
func (r *rig) move() {
	r.t.Helper()
	eventually(r.t, "each session has its snapshot", func() bool { complete, _ := r.rest(); return complete })
	if r.evict != nil {
		r.evict()
	} else {
		r.replace()
	}
}

// administer runs a query as the superuser, and waits until the server of the sessions has the result.
func (r *rig) administer(sql string) {
	r.t.Helper()
	if r.admin.must(sql); r.replayed != nil {
		r.replayed()
	}
}

// talker is a session that records its answers.
type talker struct {
	*client
	parameters map[string]string
	status     byte
	ended      *pgproto3.ErrorResponse
}

// talk sends messages, and returns the answers in a form that two sessions can compare.
func (c *talker) talk(messages []pgproto3.Message) (answers []string, err error) {
	syncs := 0
	for _, m := range messages {
		switch m.(type) {
		case *pgproto3.Sync, *pgproto3.Query:
			syncs++
		}
	}
	_ = c.Conn().SetDeadline(time.Now().Add(10 * patience))
	_, _ = c.Conn().Write(encode(nil, messages...)) // the last words of a closed session can still be read
	for rows := 0; syncs > 0; {                     // rows is where the present run of rows begins
		m, err := c.Frontend().Receive()
		if err != nil {
			return answers, err
		}
		switch m := m.(type) {
		case *pgproto3.ParameterStatus:
			c.parameters[m.Name] = m.Value
			continue
		case *pgproto3.NoticeResponse: // many come from parsing, which a server repeats when it likes
			continue
		case *pgproto3.DataRow, *pgproto3.CopyData:
			answers = append(answers, fmt.Sprintf("%q", encode(nil, m)))
			continue
		case *pgproto3.ReadyForQuery:
			c.status, syncs = m.TxStatus, syncs-1
		case *pgproto3.ErrorResponse:
			if m.SeverityUnlocalized == "FATAL" {
				c.ended = new(*m)
				return answers, fmt.Errorf("%s: %s", m.Code, m.Message)
			}
		}
		slices.Sort(answers[rows:])
		answers = append(answers, normalized(m))
		rows = len(answers)
	}
	return answers, nil
}

// normalized returns a message without the OIDs of users' objects and the texts that may have them.
func normalized(m pgproto3.BackendMessage) string {
	const firstUserOID = 16384
	switch m := m.(type) {
	case *pgproto3.ErrorResponse:
		return "error " + m.Code
	case *pgproto3.ParameterDescription:
		for i, oid := range m.ParameterOIDs {
			m.ParameterOIDs[i] = min(oid, firstUserOID)
		}
	case *pgproto3.RowDescription:
		for i, field := range m.Fields {
			m.Fields[i].TableOID = min(field.TableOID, firstUserOID)
			m.Fields[i].DataTypeOID = min(field.DataTypeOID, firstUserOID)
		}
	}
	return fmt.Sprintf("%q", encode(nil, m))
}

// twins is a session through the proxy, and a direct one that gets the same messages and never moves.
type twins struct {
	*rig
	proxied, direct *talker
	log             []string
	closed          string // why the proxy has closed its session
	// eager, if not nil, is a second direct session, whose answers are right too. It uses its statements at rest.
	eager *talker
}

// newDirect logs in to a server as the proxy would.
func (r *rig) newDirect(server, user string, options ...string) *talker {
	r.t.Helper()
	own := []string{"sslmode=disable"}
	if r.evict != nil { // the manual names this difference
		own = append(own, readOnlySetting+"=on")
	}
	direct, err := dial(r.t, server, user, password, strings.Join(slices.Concat(own, r.login, options), "&"))
	check(r.t, err)
	return &talker{client: direct, parameters: map[string]string{}}
}

// newTwins logs in through the proxy and to a server. options are those of a URL.
func (r *rig) newTwins(server, user string, options ...string) *twins {
	r.t.Helper()
	direct := r.newDirect(server, user, options...)
	p := &twins{rig: r, proxied: &talker{client: r.connect(user, options...)}, direct: direct}
	for _, c := range []*talker{p.proxied, p.direct} {
		c.parameters = map[string]string{}
		for _, name := range []string{"client_encoding", "DateStyle", "IntervalStyle", "TimeZone", "is_superuser",
			"session_authorization", "standard_conforming_strings", "application_name", "default_transaction_read_only",
			"search_path", "scram_iterations"} {
			c.parameters[name] = c.ParameterStatus(name)
		}
	}
	return p
}

// ask sends messages to both. It returns how their answers differ, or "" if they are equal or the session is closed.
func (p *twins) ask(messages ...pgproto3.Message) (difference string) {
	p.t.Helper()
	if p.closed != "" {
		return ""
	}
	p.log = append(p.log, fmt.Sprintf("%.600q", bytes.ReplaceAll(encode(nil, messages...), []byte{0}, []byte{' '})))
	got, err := p.proxied.talk(messages)
	if e := p.proxied.ended; e != nil && strings.HasPrefix(e.Message, errorPrefix) && e.Code == codeShutdown {
		p.closed = e.Message
		return ""
	}
	want, directErr := p.direct.talk(messages)
	if err != nil || directErr != nil {
		p.t.Fatalf("through the proxy: %v; directly: %v; after\n%s", err, directErr, p.history())
	}
	if p.eager != nil {
		other, err := p.eager.talk(messages)
		if check(p.t, err); slices.Equal(got, other) {
			want = other
		}
	}
	if !slices.Equal(got, want) || !maps.Equal(p.proxied.parameters, p.direct.parameters) {
		same := 0
		for same < min(len(got), len(want)) && got[same] == want[same] {
			same++
		}
		return fmt.Sprintf("the answers differ after\n%s\n got %.900s %v\nwant %.900s %v", p.history(),
			fmt.Sprint(got[same:]), p.proxied.parameters, fmt.Sprint(want[same:]), p.direct.parameters)
	}
	return ""
}

func (p *twins) history() string { return strings.Join(p.log[max(len(p.log)-40, 0):], "\n") }

// agree is ask, and fails the test for a difference.
func (p *twins) agree(messages ...pgproto3.Message) {
	p.t.Helper()
	if difference := p.ask(messages...); difference != "" {
		p.t.Fatal(difference)
	}
}

func (p *twins) hangUp() {
	p.proxied.Conn().Close()
	p.direct.Conn().Close()
	if p.eager != nil {
		p.eager.Conn().Close()
	}
}

// play runs steps on both sessions. Each step is one request, or something that happens at rest:
//
//	rest, move     the proxy takes a snapshot, or moves the session
//	crash          the server dies before the proxy has taken a snapshot
//	busy           requests follow each other until the proxy has had its chance for a reserve
//	admin SQL      the superuser runs a query in another session
//	A | B          messages with one Sync, each of which is one of the following
//	parse NAME SQL, describe NAME, close NAME, run NAME   for a statement; _ is the unnamed one
//	SQL            a Query if it is alone, otherwise Parse, Bind and Execute
func (p *twins) play(steps ...string) {
	p.t.Helper()
	for _, step := range steps {
		switch sql, isAdmin := strings.CutPrefix(step, "admin "); {
		case isAdmin:
			p.administer(sql)
		case step == "rest":
			p.rest()
			p.useStatements()
		case step == "move":
			p.move()
		case step == "crash":
			p.crash()
		case step == "busy":
			p.busy()
		default:
			p.agree(messagesOf(step)...)
			continue
		}
		p.log = append(p.log, step)
	}
}

// useStatements does in the eager session what a snapshot does to the statements of a conversation.
func (p *twins) useStatements() {
	if p.eager == nil {
		return
	}
	for _, name := range wordsOfParts["NAME"] {
		_, err := p.eager.talk(messagesOf("describe " + name))
		check(p.t, err)
	}
}

func messagesOf(step string) (messages []pgproto3.Message) {
	run := func(name string) []pgproto3.Message {
		return []pgproto3.Message{&pgproto3.Bind{PreparedStatement: name}, &pgproto3.Describe{ObjectType: 'P'},
			&pgproto3.Execute{}}
	}
	for part := range strings.SplitSeq(step, " | ") {
		verb, rest, _ := strings.Cut(part, " ")
		name, sql, _ := strings.Cut(rest, " ")
		switch name = strings.TrimPrefix(name, "_"); {
		case verb == "parse":
			messages = append(messages, &pgproto3.Parse{Name: name, Query: sql})
		case verb == "describe":
			messages = append(messages, &pgproto3.Describe{ObjectType: 'S', Name: name})
		case verb == "close":
			messages = append(messages, &pgproto3.Close{ObjectType: 'S', Name: name})
		case verb == "run":
			messages = append(messages, run(name)...)
		case part == step:
			return []pgproto3.Message{&pgproto3.Query{String: step}}
		default:
			messages = append(append(messages, &pgproto3.Parse{Query: part}), run("")...)
		}
	}
	return append(messages, &pgproto3.Sync{})
}
