package aiondb

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// rolePrefix begins the name of the node's own role.
	rolePrefix = "aiondb_ha_"
	// controlAttempts and controlPause bound the attempts at a statement. The server ends sessions at a certain
	// age, and refuses work while it is overloaded.
	controlAttempts = 50
	controlPause    = 20 * time.Millisecond
)

// newLogin returns a role that does not exist yet, with a password that every policy accepts.
func newLogin() mirror.Login {
	return mirror.Login{User: rolePrefix + strings.ToLower(rand.Text()[:8]), Password: "a0-" + rand.Text() + rand.Text()}
}

// control is the node's own session with a server. It is safe for concurrent use.
type control struct {
	addr  string
	login mirror.Login

	// slots keeps clients from taking the server's last connection while the session is renewed.
	slots sync.RWMutex

	mu    sync.Mutex
	conn  *pgconn.PgConn
	first net.Conn // for the first session: the server logs an error for a connection that is not used
}

// connect opens the session if necessary. The caller holds mu.
func (c *control) connect(ctx context.Context) error {
	if c.conn != nil && !c.conn.IsClosed() {
		return nil
	}
	c.slots.Lock()
	defer c.slots.Unlock()
	cfg, err := pgconn.ParseConfig("postgres://node:none@" + c.addr + "/default?sslmode=disable&target_session_attrs=any" +
		"&channel_binding=disable&connect_timeout=0&sslnegotiation=postgres")
	if err != nil {
		return err
	}
	cfg.User, cfg.Password = c.login.User, c.login.Password
	cfg.RuntimeParams = map[string]string{"application_name": "aiondb-ha"}
	if first := c.first; first != nil {
		c.first, cfg.DialFunc = nil, func(context.Context, string, string) (net.Conn, error) { return first, nil }
	}
	c.conn, err = pgconn.ConnectConfig(ctx, cfg)
	return err
}

// query runs statements that may be repeated, and returns all their rows. NULL is "".
func (c *control) query(ctx context.Context, sql string) (rows [][]string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range controlAttempts {
		if rows, err = c.attempt(ctx, sql); err == nil || !transient(err) {
			break
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(controlPause):
		}
	}
	return rows, err
}

func (c *control) attempt(ctx context.Context, sql string) (rows [][]string, err error) {
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	results, err := c.conn.Exec(ctx, sql).ReadAll()
	if err != nil && (transient(err) || c.conn.TxStatus() != 'I') {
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
	return len(state) < 2 || slices.Contains([]string{"08", "53", "54", "57"}, state[:2])
}

// awaitCommits returns after the commit that is between its two logs, if there is one. The commit of a transaction
// with this isolation level takes the same lock.
func (c *control) awaitCommits(ctx context.Context) error {
	_, err := c.query(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ; COMMIT")
	return err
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
func (c *control) dialFor(ctx context.Context, client net.Addr, epoch protocol.Epoch) (net.Conn, error) {
	var dialer net.Dialer
	if tcp, ok := client.(*net.TCPAddr); ok && manyLoopbacks {
		sum := sha256.Sum256(fmt.Appendln(nil, tcp.IP, epoch))
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 1+sum[0]%254, sum[1], sum[2])}
	}
	c.slots.RLock()
	defer c.slots.RUnlock()
	return dialer.DialContext(ctx, "tcp", c.addr)
}

func literal(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

func identifier(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// createUser creates the operator's superuser unless it exists, as a lone server does at each start. It returns a
// warning if that fails, or if no client can log in.
func (c *control) createUser(ctx context.Context, env environment) (warning string, err error) {
	roles, err := c.query(ctx, "SELECT rolname FROM pg_roles WHERE rolcanlogin")
	if err != nil {
		return "", err
	}
	roles = slices.DeleteFunc(roles, func(role []string) bool { return strings.HasPrefix(role[0], rolePrefix) })
	user := env[bootstrapUser]
	if user == "" && len(roles) == 0 {
		return fmt.Sprintf("the database has no role that can log in: set %s and %s on all nodes, and restart them",
			bootstrapUser, bootstrapPassword), nil
	}
	if user == "" || slices.ContainsFunc(roles, func(role []string) bool { return strings.EqualFold(role[0], user) }) {
		return "", nil
	}
	const exists = "23505"
	_, err = c.query(ctx, "CREATE ROLE "+identifier(user)+" SUPERUSER LOGIN PASSWORD "+literal(env[bootstrapPassword]))
	if err != nil && stateOf(err) != exists {
		return fmt.Sprintf("cannot create the role of %s: %v", bootstrapUser, err), ctx.Err()
	}
	return "", nil
}
