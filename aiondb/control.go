package aiondb

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/aiondb/internal/gate"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// rolePrefix begins the name of the node's own role.
	rolePrefix = "aiondb_ha_"
	// controlAttempts bounds the attempts at a statement. The server ends sessions at a certain
	// age, and refuses work while it is overloaded.
	controlAttempts = 50
)

// newLogin returns a role that does not exist yet, with a password that every policy accepts.
func newLogin() mirror.Login {
	return mirror.Login{User: rolePrefix + strings.ToLower(rand.Text()[:8]),
		Password: "a0-" + rand.Text() + rand.Text() + rand.Text() + rand.Text()}
}

// control is the node's own session with a server. It is safe for concurrent use.
type control struct {
	addr  string
	login mirror.Login

	// knocking is held while silent has a connection, and shared while a client connects.
	knocking sync.RWMutex

	// running is held during a statement, before mu, and shared by suspend. Clients can connect meanwhile.
	running sync.RWMutex

	// mu is held during a statement, and shared while a client connects. The server may end the session at any
	// statement, and a client must not take its place then.
	mu    sync.RWMutex
	conn  *pgconn.PgConn
	first net.Conn // for the first session: the server logs an error for a connection that is not used
}

// connect opens the session if necessary. The caller holds mu.
func (c *control) connect(ctx context.Context) error {
	if c.conn != nil && !c.conn.IsClosed() {
		return nil
	}
	cfg, err := pgconn.ParseConfig("postgres://node:none@" + c.addr + "/default?sslmode=disable&target_session_attrs=any" +
		"&channel_binding=disable&connect_timeout=0&sslnegotiation=postgres")
	if err != nil {
		return err
	}
	cfg.User, cfg.Password = c.login.User, c.login.Password
	cfg.RuntimeParams = map[string]string{"application_name": "aiondb-ha"}
	conn := c.first
	if c.first = nil; conn == nil { // logins that a busy server has let time out must not lock the role
		if conn, err = c.dial(ctx, []byte(rand.Text())); err != nil {
			return err
		}
	}
	// pgconn dials again to cancel a broken session. The server would keep that connection, and a slot, for good.
	once := make(chan net.Conn, 1)
	once <- conn
	close(once)
	cfg.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		if conn, ok := <-once; ok {
			return conn, nil
		}
		return nil, net.ErrClosed
	}
	if c.conn, err = pgconn.ConnectConfig(ctx, cfg); err != nil {
		conn.Close()
	}
	return err
}

// become replaces the session by one with another role.
func (c *control) become(ctx context.Context, login mirror.Login) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.login == login {
		return
	}
	if c.login = login; c.conn != nil {
		_ = c.conn.Close(ctx) // it is closed after an error too
	}
	// No client may take the freed slot. The next statement reports a lasting error.
	for i := 0; i < controlAttempts && ctx.Err() == nil; i++ {
		if err := c.connect(ctx); err == nil || !transient(err) {
			return
		}
		time.Sleep(pace.PollBusy)
	}
}

// query runs statements that may be repeated, and returns all their rows. NULL is "".
func (c *control) query(ctx context.Context, sql string) ([][]string, error) {
	return c.repeat(ctx, sql, controlAttempts)
}

// insist is query for as long as the server is overloaded. Only tenure.watch decides that a server hangs.
func (c *control) insist(ctx context.Context, sql string) ([][]string, error) {
	return c.repeat(ctx, sql, math.MaxInt)
}

func (c *control) repeat(ctx context.Context, sql string, attempts int) (rows [][]string, err error) {
	c.running.Lock()
	defer c.running.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	for range attempts {
		old := c.conn != nil && !c.conn.IsClosed() // the server may have forgotten such a session, and says 28000
		if rows, err = c.attempt(ctx, sql); err == nil || !transient(err) && !old {
			break
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(pace.PollBusy):
		}
	}
	return rows, err
}

func (c *control) attempt(ctx context.Context, sql string) (rows [][]string, err error) {
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	results, err := c.conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		_ = c.conn.Close(ctx) // the next statement gets a clean session
	}
	for _, result := range results {
		for _, values := range result.Rows {
			row := make([]string, len(values))
			for i, v := range values {
				row[i] = string(v)
			}
			rows = append(rows, row)
		}
	}
	return rows, err
}

// stateOf returns the SQLSTATE of an error that the server has sent, or "".
func stateOf(err error) string {
	if reported, ok := errors.AsType[*pgconn.PgError](err); ok {
		return reported.Code
	}
	return ""
}

// transient reports whether an error concerns the connection, the session or resources, and not the statement.
func transient(err error) bool {
	state := stateOf(err)
	return len(state) < 2 || slices.Contains([]string{"08", "53", "54", "57"}, state[:2]) || loginTimedOut(err)
}

// loginTimedOut reports whether a busy machine has taken too long for a login. The server calls that an internal error.
func loginTimedOut(err error) bool {
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	return connecting && strings.Contains(err.Error(), "startup timeout exceeded")
}

func refusesLogin(err error) bool { return strings.HasPrefix(stateOf(err), "28") }

// awaitCommits returns after the commit that is between its two logs, if there is one. The commit of a transaction
// with this isolation level takes the same lock.
func (c *control) awaitCommits(ctx context.Context) error {
	_, err := c.insist(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ; COMMIT")
	return err
}

// mark implements gate.Config.Mark.
func (c *control) mark(ctx context.Context) (uint64, error) {
	rows, err := c.insist(ctx, "BEGIN; "+gate.TransactionQuery+"; ROLLBACK")
	if err != nil || len(rows) != 1 || len(rows[0]) != 1 {
		return 0, cmp.Or(err, errors.New("the server does not tell the ID of a transaction"))
	}
	return strconv.ParseUint(rows[0][0], 10, 64)
}

// suspend implements gate.Config.Suspend.
func (c *control) suspend() (resume func()) {
	c.running.RLock()
	return c.running.RUnlock
}

// overloads implements mirror.Shipping.Overloads.
func (c *control) overloads(ctx context.Context, name string) (all []mirror.Overload, err error) {
	rows, err := c.query(ctx, "SELECT proargtypes, prosrc FROM pg_catalog.pg_proc WHERE proname = "+literal(name))
	for _, row := range rows {
		all = append(all, mirror.Overload{ArgumentTypes: strings.Fields(row[0]), Body: row[1]})
	}
	return all, err
}

// hasIndex implements mirror.Shipping.HasIndex. The random text keeps the answer from coming out of the server's cache.
func (c *control) hasIndex(ctx context.Context, id uint64) (bool, error) {
	const firstOID = 32768
	rows, err := c.query(ctx, fmt.Sprintf("SELECT %s FROM pg_catalog.pg_index WHERE indexrelid = %d", literal(rand.Text()),
		firstOID+id))
	return len(rows) > 0, err
}

// silent reports whether the server leaves a new connection without any reaction for some time. A busy server is
// not silent.
func (c *control) silent(limit time.Duration) bool {
	c.knocking.Lock()
	defer c.knocking.Unlock()
	conn, err := net.DialTimeout("tcp", c.addr, limit)
	if err != nil {
		return true
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(limit))
	err = knock(conn)
	if tcp, ok := conn.(*net.TCPConn); ok && tcp.CloseWrite() == nil {
		_, _ = io.Copy(io.Discard, conn) // until the server has freed the slot
	}
	return errors.Is(err, os.ErrDeadlineExceeded)
}

func (c *control) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.first != nil {
		c.first.Close()
	}
	if c.conn != nil {
		c.conn.Conn().Close()
	}
}

// dialFor connects to the server for a client. Each client address has a source address of its own, because the
// server counts wrong passwords and connections by address. It counts a login that the end of an epoch has cut
// short as a wrong password, so each epoch has other addresses.
func (c *control) dialFor(ctx context.Context, client net.Addr, epoch protocol.Epoch, cancels bool) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(client.String()) // of TCP
	key := fmt.Appendln(nil, host, epoch)
	if cancels { // which must get through while the node's statement waits
		return c.dial(ctx, key)
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	c.knocking.RLock()
	defer c.knocking.RUnlock()
	conn, err := c.dial(ctx, key)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(pace.PatienceShort))
	if err := errors.Join(knock(conn), conn.SetDeadline(time.Time{})); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// knock returns when the server has given a connection one of its slots. That needs none of its workers.
func knock(conn net.Conn) error {
	request, _ := new(pgproto3.SSLRequest).Encode(nil) // cannot fail
	_, _ = conn.Write(request)                         // the read reports an error
	_, err := conn.Read(request[:1])
	if err == nil && request[0] != 'N' { // an error message, after which it closes
		return io.EOF
	}
	return err
}

// dial connects to the server from an address that follows from a key.
func (c *control) dial(ctx context.Context, key []byte) (net.Conn, error) {
	var dialer net.Dialer
	if sum := sha256.Sum256(key); manyLoopbacks {
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 1+sum[0]%254, sum[1], sum[2])}
	}
	return dialer.DialContext(ctx, "tcp", c.addr)
}

func literal(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

func identifier(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// createUser creates the operator's superuser unless it exists, as a lone server does at each start. It returns a
// warning if that fails, or if no client can log in. The error is that of the node's own session.
func (c *control) createUser(ctx context.Context, env environment) (warning string, err error) {
	if err := c.awaitCommits(ctx); err != nil {
		return "", err
	}
	user := env[bootstrapUser]
	wanted := "lower(rolname) = " + literal(strings.ToLower(user))
	if user == "" {
		wanted = "rolcanlogin AND rolname NOT LIKE " + literal(rolePrefix+"%")
	}
	roles, err := c.query(ctx, "SELECT rolname FROM pg_catalog.pg_roles WHERE "+wanted+" LIMIT 1")
	switch {
	case err != nil || len(roles) > 0:
	case user == "":
		return fmt.Sprintf("the database has no role that can log in: set %s and %s on all nodes, and restart them",
			bootstrapUser, bootstrapPassword), nil
	default:
		_, err = c.query(ctx, "CREATE ROLE "+identifier(user)+" SUPERUSER LOGIN PASSWORD "+literal(env[bootstrapPassword]))
	}
	if exists := "23505"; err != nil && stateOf(err) != exists {
		return fmt.Sprintf("cannot create the role of %s: %v", bootstrapUser, err), ctx.Err()
	}
	return "", nil
}
