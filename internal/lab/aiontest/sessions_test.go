package aiontest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// isOurs tells the errors and warnings of the node from those of its server.
func isOurs(e *pgconn.PgError) bool {
	text := e.Message + e.Detail + e.Hint
	return strings.Contains(text, "aiondb-ha") || strings.Contains(text, "failover")
}

// outcome is the answer to a statement. The zero value means that the server skipped it.
type outcome struct {
	done bool
	err  error
}

func (o outcome) refusal() *pgconn.PgError {
	if e, ok := errors.AsType[*pgconn.PgError](o.err); ok && isOurs(e) {
		return e
	}
	return nil
}

// sessions are the two connections on which programs run.
type sessions struct {
	connString string
	conns      [2]*pgconn.PgConn
	warnings   int // from the node
}

func (s *sessions) close() {
	for _, conn := range s.conns {
		if conn != nil {
			conn.Conn().Close()
		}
	}
}

// conn returns a session, and opens it if necessary.
func (s *sessions) conn(ctx context.Context, i int) (*pgconn.PgConn, error) {
	if s.conns[i] != nil && !s.conns[i].IsClosed() {
		return s.conns[i], nil
	}
	cfg, err := pgconn.ParseConfig(s.connString)
	if err != nil {
		return nil, err
	}
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.Severity == "WARNING" && isOurs((*pgconn.PgError)(n)) {
			s.warnings++
		}
	}
	s.conns[i], err = pgconn.ConnectConfig(ctx, cfg)
	return s.conns[i], err
}

// run sends a step, and rolls back what it leaves open. It fails if a session ends without a refusal.
func (s *sessions) run(ctx context.Context, st step) ([]outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	outcomes := make([]outcome, len(st.statements))
	conn, err := s.conn(ctx, 0)
	if err != nil {
		return outcomes, err
	}
	switch st.transport {
	case script:
		sendScript(ctx, conn, st, outcomes)
	case pipeline, synced:
		sendPipeline(ctx, conn, st.statements, st.transport == synced, outcomes)
	case oneByOne, extended:
		for i, statement := range st.statements {
			if conn, err = s.conn(ctx, statement.session); err != nil {
				return outcomes, err
			}
			if st.transport == extended {
				sendPipeline(ctx, conn, st.statements[i:i+1], true, outcomes[i:])
			} else {
				outcomes[i] = outcome{true, sendOne(ctx, conn, statement.sql)}
			}
			if conn.IsClosed() {
				break
			}
		}
	default:
		return outcomes, fmt.Errorf("no transport is named %q", st.transport)
	}
	if conn.IsClosed() && !slices.ContainsFunc(outcomes, func(o outcome) bool { return o.refusal() != nil }) {
		return outcomes, errors.New("the session has ended")
	}
	for _, conn := range s.conns {
		if conn != nil && !conn.IsClosed() && conn.TxStatus() != 'I' {
			err = cmp.Or(err, conn.Exec(ctx, "ROLLBACK").Close())
		}
	}
	return outcomes, err
}

// sendOne sends a simple query. It sends the data of COPY only when the server asks for it, because AionDB answers
// each message of unexpected data.
func sendOne(ctx context.Context, conn *pgconn.PgConn, sql string) (failure error) {
	sql, rows, _ := strings.Cut(sql, copyData)
	for out := []pgproto3.FrontendMessage{&pgproto3.Query{String: sql}}; ; {
		for _, message := range out {
			conn.Frontend().Send(message)
		}
		out, _ = nil, conn.Frontend().Flush() // the next read reports an error
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			conn.Close(ctx)
			return err
		}
		switch message := message.(type) {
		case *pgproto3.CopyInResponse:
			out = append(out, &pgproto3.CopyData{Data: []byte(strings.ReplaceAll(rows, "; ", "\n") + "\n")},
				&pgproto3.CopyDone{})
		case *pgproto3.ErrorResponse:
			failure = pgconn.ErrorResponseToPgError(message)
		case *pgproto3.ReadyForQuery:
			return failure
		}
	}
}

// sendScript gives an error to the first statement without a result, although a later one may have caused it.
func sendScript(ctx context.Context, conn *pgconn.PgConn, st step, outcomes []outcome) {
	var texts []string
	for _, s := range st.statements {
		texts = append(texts, s.sql)
	}
	results, err := conn.Exec(ctx, strings.Join(texts, "; ")).ReadAll()
	last := len(outcomes) - 1
	if err != nil {
		last = min(last, len(results))
	}
	for i := range last {
		outcomes[i].done = true
	}
	outcomes[last] = outcome{true, err}
}

// sendPipeline sends statements by the extended protocol. In a failed transaction AionDB answers each message with
// ReadyForQuery, which pgconn cannot follow. So a Close marks the end of the answers to each Sync.
func sendPipeline(ctx context.Context, conn *pgconn.PgConn, statements []statement, syncEach bool, outcomes []outcome) {
	var ends []int // the statements before each Sync
	for i, s := range statements {
		conn.Frontend().SendParse(&pgproto3.Parse{Query: s.sql})
		conn.Frontend().SendBind(&pgproto3.Bind{})
		conn.Frontend().SendDescribe(&pgproto3.Describe{ObjectType: 'P'})
		conn.Frontend().SendExecute(&pgproto3.Execute{})
		if syncEach || i == len(statements)-1 {
			conn.Frontend().SendSync(&pgproto3.Sync{})
			conn.Frontend().SendClose(&pgproto3.Close{ObjectType: 'S', Name: "mark"})
			conn.Frontend().SendSync(&pgproto3.Sync{})
			ends = append(ends, i)
		}
	}
	_ = conn.Frontend().Flush() // the next read reports it
	for i, marked := 0, false; len(ends) > 0; {
		message, err := conn.ReceiveMessage(ctx)
		current := &outcomes[min(i, ends[0])]
		if err != nil {
			*current = outcome{true, err}
			conn.Close(ctx)
			return
		}
		switch message := message.(type) {
		case *pgproto3.CloseComplete:
			marked = true
		case *pgproto3.ReadyForQuery:
			if marked {
				i, ends, marked = ends[0]+1, ends[1:], false
			}
		case *pgproto3.CommandComplete:
			current.done = true
			i++
		case *pgproto3.ErrorResponse:
			*current = outcome{true, cmp.Or[error](current.err, pgconn.ErrorResponseToPgError(message))}
		}
	}
}

// transcript returns a step as SQL, with its errors as comments.
func transcript(st step, outcomes []outcome) string {
	var b strings.Builder
	fmt.Fprintf(&b, "-- %s, %s\n", st.form, st.transport)
	for i, s := range st.statements {
		b.WriteString(strings.Repeat("/* second session */ ", s.session) + s.sql + ";")
		if !outcomes[i].done {
			b.WriteString(" -- skipped")
		} else if outcomes[i].err != nil {
			fmt.Fprintf(&b, " -- %.160v", outcomes[i].err)
		}
		b.WriteString("\n")
	}
	return b.String()
}
