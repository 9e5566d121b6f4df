package localcluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/demodb"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// sqlTable has the keys and values that clients write to PostgreSQL.
	sqlTable    = "demo"
	createTable = "CREATE TABLE IF NOT EXISTS " + sqlTable + " (key text PRIMARY KEY, value text NOT NULL)"
	noTable     = "42P01" // SQLSTATE
	sqlUser     = "postgres"
	// sqlValid is how long the answer to a write is valid, counted from when the client began.
	// It is shorter than the time after which a silent primary is replaced, because a server that
	// was stopped delivers answers to earlier commits when it continues.
	sqlValid = 250 * time.Millisecond
	// LockedOut is the SQLSTATE of a login that lock_timeout has ended, and LockedOutFor the time until the next one at
	// that server. Each costs a process, and without a pause they take the CPU from the servers on this machine.
	LockedOut, LockedOutFor = "55P03", 250 * time.Millisecond
)

// PostgresDir is the directory of the PostgreSQL server of a node. Its socket is there.
func (n Node) PostgresDir() string { return filepath.Join(n.DataDir, "postgres") }

// PostgresPort returns the port of that server, which is part of the name of its socket.
func (n Node) PostgresPort() int {
	_, text, _ := net.SplitHostPort(n.WALAddr)
	port, _ := strconv.Atoi(text) // New has chosen it
	return port
}

// ConnectPostgres opens a session of the superuser on that server, whatever defaults a torture has given it.
// Its name is not that of the nodes' sessions, which a handover spares.
func (n Node) ConnectPostgres(ctx context.Context) (*pgwire.Conn, error) {
	return pgwire.Connect(ctx, n.PostgresDir(), n.PostgresPort(), sqlUser, "postgres", "statement_timeout", "0",
		"lock_timeout", "0", "idle_session_timeout", "0", "default_transaction_isolation", "read committed",
		"default_transaction_read_only", "off", "application_name", "client")
}

// ServiceName is the name of the service in the file of WriteService.
const ServiceName = "demo"

// WriteService writes a connection service file by which psql finds the primary, and returns
// its path.
func (c *Cluster) WriteService() (string, error) {
	var hosts, ports []string
	for _, n := range c.DataNodes() {
		hosts, ports = append(hosts, c.dialect().host(n)), append(ports, strconv.Itoa(n.PostgresPort()))
	}
	path := filepath.Join(c.dir, "psql")
	text := fmt.Sprintf("[%s]\nhost=%s\nport=%s\n%s\ntarget_session_attrs=primary\n", ServiceName,
		strings.Join(hosts, ","), strings.Join(ports, ","), c.dialect().login(c))
	return path, os.WriteFile(path, []byte(text), 0o600)
}

// sqlTransport answers requests for data with queries to the SQL servers of a cluster,
// so that the clients' records have the same form for every database. It sends all other
// requests to the nodes.
type sqlTransport struct {
	*http.Transport
	nodes func() []Node
	rows  rows

	mu        sync.Mutex
	idle      map[protocol.NodeID][]*pgwire.Conn
	nextLogin map[protocol.NodeID]time.Time // see LockedOut
}

func newSQLTransport(next *http.Transport, nodes func() []Node) *sqlTransport {
	return &sqlTransport{Transport: next, nodes: nodes, idle: map[protocol.NodeID][]*pgwire.Conn{},
		nextLogin: map[protocol.NodeID]time.Time{}}
}

// CloseIdleConnections closes all connections that no request uses.
func (t *sqlTransport) CloseIdleConnections() {
	t.Transport.CloseIdleConnections()
	t.rows.closeIdle()
}

func (t *sqlTransport) closeIdle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, conns := range t.idle {
		for _, c := range conns {
			_ = c.Close()
		}
	}
	clear(t.idle)
}

// RoundTrip implements http.RoundTripper.
func (t *sqlTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	key, isKey := strings.CutPrefix(r.URL.Path, databasePath)
	nodes := t.nodes()
	i := slices.IndexFunc(nodes, func(n Node) bool { return n.APIAddr == r.URL.Host })
	if i < 0 || !isKey && r.URL.Path != strings.TrimSuffix(databasePath, "/") {
		return t.Transport.RoundTrip(r)
	}
	node, header := nodes[i], http.Header{}
	var value []byte
	if r.Body != nil {
		var err error
		value, err = io.ReadAll(r.Body)
		if err = errors.Join(err, r.Body.Close()); err != nil {
			return nil, err
		}
	}
	var body reply
	var err error
	switch {
	case !isKey:
		err = t.rows.dump(r.Context(), node, &body)
	case r.Method == http.MethodPut:
		err = t.rows.put(r.Context(), node, key, string(value), &body)
		header.Set(demodb.HeaderValid, strconv.FormatInt((body.unsent+sqlValid).Milliseconds(), 10))
	default:
		err = t.rows.get(r.Context(), node, key, &body)
	}
	status := http.StatusOK
	var refused *api.Error
	if errors.As(err, &refused) {
		status = refused.Status
		err = json.NewEncoder(&body).Encode(refused)
	}
	if err != nil {
		return nil, err
	}
	return &http.Response{
		Status: http.StatusText(status), StatusCode: status, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: header, Body: io.NopCloser(&body), ContentLength: int64(body.Len()), Request: r,
	}, nil
}

// written is the answer to a write.
type written struct {
	Epoch protocol.Epoch `json:"epoch"`
	LSN   protocol.LSN   `json:"lsn"`
}

// put writes a row. The timeline of the server that acknowledges it is the epoch.
func (t *sqlTransport) put(ctx context.Context, node Node, key, value string, out *reply) error {
	k, err := pgwire.Quote(key)
	if err != nil {
		return err
	}
	v, err := pgwire.Quote(value)
	if err != nil {
		return err
	}
	rows, err := t.query(ctx, node, fmt.Sprintf(`INSERT INTO %s VALUES (%s, %s)
		ON CONFLICT (key) DO UPDATE SET value = excluded.value
		RETURNING left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), pg_current_wal_insert_lsn() - '0/0'`,
		sqlTable, k, v))
	if err != nil {
		return err
	}
	epoch, err := strconv.ParseUint(rows[0][0], 16, 32)
	if err != nil {
		return err
	}
	lsn, err := strconv.ParseUint(rows[0][1], 10, 64)
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(written{protocol.Epoch(epoch), protocol.LSN(lsn)})
}

// item is a row, in the form of the demo's database.
type item struct {
	LSN   int    `json:"lsn,omitempty"`
	Key   string `json:"key"`
	Value string `json:"value"`
}

// get reads a row from the primary.
func (t *sqlTransport) get(ctx context.Context, node Node, key string, out io.Writer) error {
	k, err := pgwire.Quote(key)
	if err != nil {
		return err
	}
	rows, err := t.query(ctx, node, fmt.Sprintf(
		"SELECT pg_is_in_recovery(), coalesce((SELECT value FROM %s WHERE key = %s), '')", sqlTable, k))
	if err != nil {
		return err
	}
	switch standby, value := rows[0][0] == "t", rows[0][1]; {
	case standby:
		return &api.Error{Status: http.StatusServiceUnavailable, Code: api.CodeNotPrimary, Message: "this is a standby"}
	case value == "": // no client writes that
		return &api.Error{Status: http.StatusNotFound, Code: api.CodeNotFound, Message: "no such key"}
	default:
		return json.NewEncoder(out).Encode(item{Key: key, Value: value})
	}
}

// dump writes all rows as one page.
func (t *sqlTransport) dump(ctx context.Context, node Node, out io.Writer) error {
	t.closeIdle() // they may be from before a restart of the server
	rows, err := t.query(ctx, node, "SELECT key, value FROM "+sqlTable)
	if err != nil {
		return err
	}
	lines := json.NewEncoder(out)
	for i, row := range rows {
		if err := lines.Encode(item{LSN: i + 1, Key: row[0], Value: row[1]}); err != nil {
			return err
		}
	}
	return nil
}

// query runs a statement on a node, and creates the table if it is missing. The error is an
// api.Error if the statement had certainly no effect.
func (t *sqlTransport) query(ctx context.Context, node Node, query string) ([][]string, error) {
	conn, err := t.take(ctx, node)
	if err != nil {
		return nil, err
	}
	rows, err := conn.Query(ctx, query)
	var reported *pgwire.Error
	if errors.As(err, &reported) && reported.Code == noTable {
		defer conn.Close() // a session may go on to believe that the table is missing
		if _, err = conn.Query(ctx, createTable); err == nil {
			rows, err = conn.Query(ctx, query)
		}
		if errors.As(err, &reported) && !conn.Broken() {
			return nil, refusal(reported)
		}
		return rows, err
	}
	if conn.Broken() {
		_ = conn.Close()
		return rows, err // the outcome of a write is unknown
	}
	t.mu.Lock()
	t.idle[node.ID] = append(t.idle[node.ID], conn)
	t.mu.Unlock()
	if errors.As(err, &reported) {
		return nil, refusal(reported)
	}
	return rows, err
}

func refusal(err *pgwire.Error) error {
	return &api.Error{Status: http.StatusServiceUnavailable, Code: api.CodeNotPrimary, Message: err.Error()}
}

// take returns an idle connection to a node or opens one.
func (t *sqlTransport) take(ctx context.Context, node Node) (*pgwire.Conn, error) {
	t.mu.Lock()
	for idle := t.idle[node.ID]; len(idle) > 0; idle = t.idle[node.ID] {
		conn := idle[len(idle)-1]
		if t.idle[node.ID] = idle[:len(idle)-1]; !closeIfEnded(conn.NetConn()) {
			t.mu.Unlock()
			return conn, nil
		}
	}
	due := t.nextLogin[node.ID]
	t.mu.Unlock()
	if time.Now().Before(due) {
		return nil, refusal(&pgwire.Error{Code: LockedOut, Message: "a lock has held up the last login"})
	}
	conn, err := node.ConnectPostgres(ctx)
	var reported *pgwire.Error
	if errors.As(err, &reported) {
		if reported.Code == LockedOut {
			t.mu.Lock()
			t.nextLogin[node.ID] = time.Now().Add(LockedOutFor)
			t.mu.Unlock()
		}
		return nil, refusal(reported) // it is starting or stopping
	}
	return conn, err
}
