// Command standin takes the place of AionDB's server in tests that run without AIONDB_BIN. It is no database: it knows
// only the statements of those tests. It has two logs, commits to one after the other, and recovers as the server does.
package main

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == "--version" {
		fmt.Println("aiondb 0.0.0-standin")
		return
	}
	fmt.Println("- WARN this is a stand-in for tests, not AionDB")
	db := openStore(os.Getenv("AIONDB_STORAGE_DATA_DIR"))
	if role := "role " + os.Getenv("AIONDB_BOOTSTRAP_USER"); db.catalog[role] == nil && role != "role " {
		db.commit(&transaction{catalog: entries{role: {os.Getenv("AIONDB_BOOTSTRAP_PASSWORD")}}})
	}
	slots := make(chan struct{}, setting("AIONDB_PGWIRE_MAX_CONNECTIONS", 128))
	l, err := net.Listen("tcp", os.Getenv("AIONDB_PGWIRE_LISTEN_ADDR"))
	for must(err); ; {
		conn, err := l.Accept()
		must(err)
		select {
		case slots <- struct{}{}:
			go func() {
				(&session{store: db, conn: conn, wire: pgproto3.NewBackend(conn, conn)}).serve()
				<-slots
				conn.Close()
			}()
		default:
			conn.Close()
		}
	}
}

// workers has an element for each statement that runs.
var workers = make(chan struct{}, 4)

func setting(name string, otherwise int) int {
	n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	if err != nil {
		must(fmt.Errorf("%s is no number", name))
	}
	return n
}

func must(err error) {
	if err != nil {
		fmt.Println("- ERROR", err)
		os.Exit(1)
	}
}

type session struct {
	*store
	conn     net.Conn
	wire     *pgproto3.Backend
	open     *transaction // nil between statements outside BEGIN
	explicit bool
	readOnly bool
}

func (s *session) serve() {
	if !s.logIn() {
		return
	}
	defer s.run("ROLLBACK")
	expires := time.Now().Add(time.Duration(setting("AIONDB_SECURITY_MAX_SESSION_LIFETIME_MS", 1<<30)) * time.Millisecond)
	for {
		s.wire.Send(&pgproto3.ReadyForQuery{TxStatus: map[bool]byte{false: 'I', true: 'T'}[s.explicit]})
		_ = s.wire.Flush() // Receive fails too
		message, _ := s.wire.Receive()
		query, ok := message.(*pgproto3.Query)
		if !ok {
			return
		}
		if time.Now().After(expires) {
			s.wire.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "57P01", Message: "the session is too old"})
			_ = s.wire.Flush()
			return
		}
		workers <- struct{}{}
		for statement := range strings.SplitSeq(strings.Trim(query.String, "; "), "; ") {
			if !s.run(statement) {
				break
			}
		}
		<-workers
	}
}

// logIn locks a role for an address after five failed logins, and never closes the connection of a cancel request.
func (s *session) logIn() bool {
	message, _ := s.wire.ReceiveStartupMessage()
	switch m := message.(type) {
	case *pgproto3.SSLRequest:
		_, err := s.conn.Write([]byte{'N'})
		return err == nil && s.logIn()
	case *pgproto3.CancelRequest:
		_, _ = io.Copy(io.Discard, s.conn)
	case *pgproto3.StartupMessage:
		s.wire.Send(&pgproto3.AuthenticationCleartextPassword{})
		_ = s.wire.Flush()
		message, _ = s.wire.Receive()
		host, _, _ := net.SplitHostPort(s.conn.RemoteAddr().String())
		user := m.Parameters["user"]
		s.mu.Lock()
		defer s.mu.Unlock()
		given, ok := message.(*pgproto3.PasswordMessage)
		if ok && s.failures[user+host] < 5 && slices.Equal(s.catalog["role "+user], []string{given.Password}) {
			s.wire.Send(&pgproto3.AuthenticationOk{})
			s.wire.Send(&pgproto3.BackendKeyData{SecretKey: make([]byte, 4)})
			return true
		}
		s.failures[user+host]++
		s.wire.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "28000", Message: "authentication failed"})
		_ = s.wire.Flush()
	}
	return false
}

// run runs a statement, and reports whether it has succeeded.
func (s *session) run(statement string) bool {
	if s.open == nil {
		s.open = &transaction{rows: entries{}, catalog: entries{}}
	}
	var seconds float64
	if _, err := fmt.Sscanf(statement, "SELECT pg_sleep(%g)", &seconds); err == nil {
		time.Sleep(time.Duration(seconds * float64(time.Second)))
		statement = "SELECT"
	}
	s.mu.Lock()
	rows, state := s.execute(statement)
	if state != "" {
		s.rollBack()
	}
	s.mu.Unlock()
	if !s.explicit {
		s.commit(s.open)
		s.open = nil
	}
	if state != "" {
		s.wire.Send(&pgproto3.ErrorResponse{Severity: "ERROR", Code: state, Message: statement})
		return false
	}
	tag, _, _ := strings.Cut(statement, " ")
	if tag == "UPDATE" {
		tag, rows = fmt.Sprint(tag, " ", len(rows)), nil
	}
	for i, row := range rows {
		if i == 0 {
			s.wire.Send(&pgproto3.RowDescription{Fields: make([]pgproto3.FieldDescription, len(row))})
		}
		var values [][]byte
		for _, v := range row {
			values = append(values, []byte(v))
		}
		s.wire.Send(&pgproto3.DataRow{Values: values})
	}
	s.wire.Send(&pgproto3.CommandComplete{CommandTag: []byte(tag)})
	return true
}
