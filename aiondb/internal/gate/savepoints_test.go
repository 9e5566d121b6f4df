package gate

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// journal has the statements that a server has run, between the marks and the undos of its gate.
type journal struct {
	mu     sync.Mutex
	events []string
	marks  uint64
	// before runs before a statement, and returns the SQLSTATE of its error or "". It may be nil.
	before func(sql string) string
}

func (j *journal) add(event string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.events = append(j.events, event)
}

func (j *journal) want(t *testing.T, want string) {
	t.Helper()
	j.mu.Lock()
	defer j.mu.Unlock()
	if got := strings.Join(j.events, ", "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	j.events = nil
}

// server completes each statement with its first word, and fails those that contain "fail" or "refused".
type server struct {
	*journal
	gate   *Gate
	wire   *pgproto3.Backend
	status byte
	id     uint32
}

func (s *server) run(sql string) bool {
	if sql == TransactionQuery {
		s.wire.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("5")}})
	} else if strings.HasPrefix(sql, "DROP") && s.gate.definitions.zero() != nil {
		s.add(sql + " while rounds wait")
	} else {
		s.add(sql)
	}
	state := ""
	if strings.Contains(sql, "fail") || strings.Contains(sql, "refused") {
		state = "22012"
	} else if s.before != nil {
		state = s.before(sql)
	}
	if state != "" {
		s.wire.Send(&pgproto3.ErrorResponse{Severity: "ERROR", Code: state})
		s.status = map[bool]byte{false: 'E', true: 'I'}[s.status == 'I' || sql == "COMMIT"]
		return false
	}
	tag, _, _ := strings.Cut(sql, " ")
	s.wire.Send(&pgproto3.CommandComplete{CommandTag: []byte(tag)})
	if sql == "COMMIT" || sql == "ROLLBACK" {
		s.status = 'I'
	} else if tag == "BEGIN" || tag == "ROLLBACK" {
		s.status = 'T'
	}
	return true
}

func (s *server) serve() {
	_, _ = s.wire.ReceiveStartupMessage()
	s.wire.Send(&pgproto3.AuthenticationOk{})
	s.wire.Send(&pgproto3.BackendKeyData{ProcessID: s.id, SecretKey: []byte("1234")})
	s.wire.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	texts, bound, skips := map[string]string{}, map[string]string{}, false
	for s.wire.Flush() == nil {
		message, err := s.wire.Receive()
		if _, syncs := message.(*pgproto3.Sync); err != nil {
			return
		} else if skips = skips && !syncs; skips {
			continue
		}
		switch m := message.(type) {
		case *pgproto3.Query:
			statements := strings.Split(strings.Trim(m.String, "; "), "; ")
			if strings.HasPrefix(m.String, "DO $ha$") {
				statements = []string{m.String}
			}
			for _, sql := range statements {
				if !s.run(sql) {
					break
				}
			}
			s.wire.Send(&pgproto3.ReadyForQuery{TxStatus: s.status})
		case *pgproto3.Parse:
			if texts[m.Name] = m.Query; m.Query == refusedSQL {
				skips = !s.run(m.Query)
				continue
			}
			s.wire.Send(&pgproto3.ParseComplete{})
		case *pgproto3.Bind:
			bound[m.DestinationPortal] = texts[m.PreparedStatement]
			s.wire.Send(&pgproto3.BindComplete{})
		case *pgproto3.CopyData, *pgproto3.CopyDone, *pgproto3.CopyFail:
			s.add("stray data")
		case *pgproto3.Close:
			s.wire.Send(&pgproto3.CloseComplete{})
		case *pgproto3.Describe:
			s.wire.Send(&pgproto3.NoData{})
		case *pgproto3.Execute:
			skips = !s.run(bound[m.Portal])
		case *pgproto3.Sync:
			s.wire.Send(&pgproto3.ReadyForQuery{TxStatus: s.status})
		}
	}
}

func listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// connect returns a session through a gate.
func connect(t *testing.T) (*pgconn.PgConn, *journal) {
	j := &journal{marks: 10}
	return open(t, j, func(*Gate) {})(), j
}

// open starts a gate, and returns a function that connects to it.
func open(t *testing.T, j *journal, tune func(*Gate)) func() *pgconn.PgConn {
	front, back := listen(t), listen(t)
	context.AfterFunc(t.Context(), func() { back.Close() })
	var g *Gate
	g = New(Config{ReservedUser: "node", Logger: hclog.NewNullLogger(),
		Confirm: func() error { g.AwaitDefinitions(t.Context()); return nil },
		Dial:    func(context.Context, net.Addr, bool) (net.Conn, error) { return net.Dial("tcp", back.Addr().String()) },
		Mark: func() (uint64, error) {
			j.marks++
			j.add(fmt.Sprint("mark ", j.marks))
			return j.marks, nil
		},
		Undo:    func(transaction, from, to uint64) { j.add(fmt.Sprint("undo ", transaction, from, to)) },
		Forgets: func(what string) { j.add("forgets " + what) },
	})
	tune(g)
	var tasks sync.WaitGroup
	t.Cleanup(tasks.Wait)
	tasks.Go(func() { g.Serve(t.Context(), front) })
	tasks.Go(func() {
		for id := uint32(1); ; id++ {
			conn, err := back.Accept()
			if err != nil {
				return
			}
			tasks.Go(func() {
				defer conn.Close()
				(&server{journal: j, gate: g, wire: pgproto3.NewBackend(conn, conn), status: 'I', id: id}).serve()
			})
		}
	})
	cfg, _ := pgconn.ParseConfig("postgres://u@" + front.Addr().String() + "?sslmode=disable")
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { j.add(n.Severity) }
	return func() *pgconn.PgConn {
		conn, err := pgconn.ConnectConfig(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Conn().Close() }) // or the garbage collector would end its transaction
		return conn
	}
}

// ways send statements, and return the results.
var ways = map[string]func(context.Context, *pgconn.PgConn, []string) ([]*pgconn.Result, error){
	"one by one": func(ctx context.Context, c *pgconn.PgConn, statements []string) (all []*pgconn.Result, err error) {
		for i := 0; i < len(statements) && err == nil; i++ {
			var results []*pgconn.Result
			results, err = c.Exec(ctx, statements[i]).ReadAll()
			all = append(all, results...)
		}
		return all, err
	},
	"script": func(ctx context.Context, c *pgconn.PgConn, statements []string) ([]*pgconn.Result, error) {
		return c.Exec(ctx, strings.Join(statements, "; ")).ReadAll()
	},
	"pipeline": func(ctx context.Context, c *pgconn.PgConn, statements []string) ([]*pgconn.Result, error) {
		var batch pgconn.Batch
		for _, sql := range statements {
			batch.ExecParams(sql, nil, nil, nil, nil)
		}
		return c.ExecBatch(ctx, &batch).ReadAll()
	},
	"prepared": func(ctx context.Context, c *pgconn.PgConn, statements []string) ([]*pgconn.Result, error) {
		var batch pgconn.Batch
		for _, sql := range statements {
			if _, err := c.Prepare(ctx, sql, sql, nil); err != nil {
				return nil, err
			}
			batch.ExecPrepared(sql, nil, nil, nil)
		}
		return c.ExecBatch(ctx, &batch).ReadAll()
	},
}

func TestRollbacksAreReportedBeforeTheNextStatement(t *testing.T) {
	for name, send := range ways {
		t.Run(name, func(t *testing.T) {
			c, j := connect(t)
			statements := []string{"BEGIN", "SAVEPOINT a", "one", "SAVEPOINT A", "two", "RELEASE a",
				"ROLLBACK TO a", "COMMIT"}
			if results, err := send(t.Context(), c, statements); err != nil || len(results) != len(statements) {
				t.Fatalf("%d results: %v", len(results), err)
			}
			got := strings.Replace(strings.Join(j.events, ", "), "mark 13, ", "", 1) // it overlaps the hidden query
			j.events = []string{got}
			j.want(t, "BEGIN, SAVEPOINT a, mark 11, one, SAVEPOINT A, mark 12, two, "+
				"RELEASE a, ROLLBACK TO a, undo 5 11 13, COMMIT")

			if _, err := send(t.Context(), c, []string{"BEGIN", "fail", "SAVEPOINT b", "never"}); err == nil {
				t.Fatal("the error is lost")
			}
			if _, err := send(t.Context(), c, []string{"COMMIT"}); err != nil || c.TxStatus() != 'I' {
				t.Fatal(err)
			}
			j.want(t, `BEGIN, fail, ROLLBACK TO "aiondb-ha: the transaction has failed", COMMIT`)
		})
	}
}

// A round that waits for a definition must not keep the gate from seeing its end.
func TestDefinitionEndsWhileRoundsWait(t *testing.T) {
	c, j := connect(t)
	statements := []string{"SELECT", "DROP a", "BEGIN", "DROP b", "COMMIT", "DROP c"}
	if _, err := ways["pipeline"](t.Context(), c, statements); err != nil {
		t.Fatal(err)
	}
	j.want(t, "SELECT, DROP a while rounds wait, BEGIN, DROP b, COMMIT, DROP c while rounds wait")
}

// Some clients send their data before the server has asked for it.
func TestDataOfAFailedCopyIsDropped(t *testing.T) {
	c, j := connect(t)
	if _, err := c.CopyFrom(t.Context(), strings.NewReader("1\n"), "COPY fail"); err == nil {
		t.Error("the error is lost")
	}
	if _, err := c.Exec(t.Context(), "ROLLBACK").ReadAll(); err != nil {
		t.Error(err)
	}
	j.want(t, "COPY fail, ROLLBACK")
}

func TestClientThatClosesItsSideGetsAllAnswers(t *testing.T) {
	c, j := connect(t)
	goodbye, _ := new(pgproto3.Terminate).Encode(query("BEGIN; SAVEPOINT s; COMMIT"))
	c.Conn().Write(goodbye)
	c.Conn().(*net.TCPConn).CloseWrite()
	var got []byte
	for m, err := c.Frontend().Receive(); err == nil; m, err = c.Frontend().Receive() {
		got, _ = m.Encode(got)
	}
	if !bytes.Contains(got, messages("C:COMMIT| Z:I")) {
		t.Errorf("got %q", got)
	}
	j.want(t, "BEGIN, SAVEPOINT s, mark 11, COMMIT")
}

func TestRefusalAndWarning(t *testing.T) {
	c, j := connect(t)
	_, err := c.Exec(t.Context(), "BEGIN; DO 'BEGIN ROLLBACK TO s; END'; COMMIT").ReadAll()
	if err == nil || !strings.Contains(err.Error(), refusedIndirect) {
		t.Errorf("got %v", err)
	}
	j.want(t, refusedSQL)
	for name, send := range ways {
		if _, err := send(t.Context(), c, []string{"CREATE DATABASE d"}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		j.want(t, "CREATE DATABASE d, forgets databases besides default, WARNING")
	}
}
