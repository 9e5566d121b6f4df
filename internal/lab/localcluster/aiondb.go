package localcluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	aiondbUser = "admin"
	// aiondbSessions limits the sessions with a node. A login costs as much as hundreds of statements.
	aiondbSessions = 8
	// sharedTable has the keys that change. An UPDATE in AionDB takes time in proportion to its table, and sqlTable grows.
	sharedTable = "shared"
	// keyExists is the SQLSTATE of a duplicate key.
	keyExists = "23505"
)

// aiondbEnviron lets AionDB run with throwaway data on this machine, and keeps it from the user's own database.
func (c *Cluster) aiondbEnviron() []string {
	env := []string{
		"AIONDB_STORAGE_DATA_DIR=", "AIONDB_ALLOW_UNENCRYPTED_STORAGE=true", "AIONDB_ALLOW_PLAINTEXT_PUBLIC=true",
		"AIONDB_PGWIRE_TLS_MODE=disable", "AIONDB_BOOTSTRAP_USER=" + aiondbUser, "AIONDB_BOOTSTRAP_PASSWORD=" + c.password,
		"AIONDB_LIMITS_MAX_RESULT_ROWS=10000000", "AIONDB_LIMITS_MAX_RESULT_BYTES=268435456",
		"AIONDB_LIMITS_MAX_MEMORY_BYTES=268435456",
	}
	if bin, err := engines.AionDBBin(); err == nil {
		env = append(env, envPrefix+"AIONDB_BIN="+bin)
	}
	return env
}

// AionDBLogin returns the parameters with which a client logs in, one a line.
func (c *Cluster) AionDBLogin() string {
	return "user=" + aiondbUser + "\npassword=" + c.password + "\ndbname=default\nsslmode=disable"
}

// AionDBConnString returns the connection string by which a driver finds the primary among some nodes.
func (c *Cluster) AionDBConnString(nodes ...Node) string {
	var hosts, ports []string
	for _, n := range nodes {
		host, port, _ := net.SplitHostPort(n.WALAddr)
		hosts, ports = append(hosts, host), append(ports, port)
	}
	return fmt.Sprintf("host=%s port=%s %s", strings.Join(hosts, ","), strings.Join(ports, ","), c.AionDBLogin())
}

// aiondbRows is the table of the clients in AionDB.
type aiondbRows struct {
	cluster *Cluster
	pools   sync.Map // by node ID
	logins  sync.Map // the turns for them, by node ID
	inserts atomic.Uint64
}

// pool returns the places for sessions with a node that no request uses. An empty place is nil.
func (a *aiondbRows) pool(id protocol.NodeID) chan *pgconn.PgConn {
	places := make(chan *pgconn.PgConn, aiondbSessions)
	for range aiondbSessions {
		places <- nil
	}
	pool, _ := a.pools.LoadOrStore(id, places)
	return pool.(chan *pgconn.PgConn)
}

// drain closes the idle sessions with a node.
func (a *aiondbRows) drain(id protocol.NodeID) {
	pool := a.pool(id)
	for range aiondbSessions {
		select {
		case conn := <-pool:
			if pool <- nil; conn != nil {
				conn.Conn().Close()
			}
		default:
		}
	}
}

func (a *aiondbRows) closeIdle() {
	for _, n := range a.cluster.Nodes() {
		a.drain(n.ID)
	}
}

// login opens one session with a node at a time. The client's half of a login costs as much as that of the server, and
// on a small machine the first of eight at once would end when the last does.
func (a *aiondbRows) login(ctx context.Context, node Node) (*pgconn.PgConn, error) {
	found, _ := a.logins.LoadOrStore(node.ID, make(chan struct{}, 1))
	turn := found.(chan struct{})
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case turn <- struct{}{}:
		defer func() { <-turn }()
		return pgconn.Connect(ctx, a.cluster.AionDBConnString(node))
	}
}

// sending is when, and in which epoch, a statement was sent.
type sending struct {
	at    time.Time
	epoch protocol.Epoch
}

// query returns the result of a statement on a table. It creates the table if that is missing.
func (a *aiondbRows) query(ctx context.Context, node Node, table, sql string) (_ *pgconn.Result, sent sending,
	err error) {
	var conn *pgconn.PgConn
	pool := a.pool(node.ID)
	select {
	case <-ctx.Done():
		err = ctx.Err()
	case conn = <-pool:
		defer func() { pool <- conn }()
		if conn == nil || conn.IsClosed() || closeIfEnded(conn.Conn()) {
			conn, err = a.login(ctx, node)
		}
	}
	if err != nil {
		return nil, sent, &api.Error{Status: http.StatusServiceUnavailable, Code: api.CodeNotPrimary, Message: err.Error()}
	}
	sent.at = time.Now()
	results, err := execAlone(ctx, conn, sql)
	if reported, ok := errors.AsType[*pgconn.PgError](err); ok && reported.Code == noTable {
		if _, err = conn.Exec(ctx, strings.Replace(createTable, sqlTable, table, 1)).ReadAll(); err == nil {
			results, err = execAlone(ctx, conn, sql)
		}
	}
	epoch, unknown := strconv.ParseUint(conn.ParameterStatus("aiondb_ha_epoch"), 10, 64)
	if err = cmp.Or(err, unknown); err != nil {
		return nil, sent, err
	}
	sent.epoch = protocol.Epoch(epoch)
	return results[0], sent, nil
}

// execAlone runs a script, and leaves no transaction open.
func execAlone(ctx context.Context, conn *pgconn.PgConn, sql string) ([]*pgconn.Result, error) {
	results, err := conn.Exec(ctx, sql).ReadAll()
	if !conn.IsClosed() && conn.TxStatus() != 'I' {
		_ = conn.Exec(ctx, "ROLLBACK").Close() // an error closes the session
	}
	return results, err
}

func sqlText(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

func tableOf(key string) string {
	if writtenOnce(key) {
		return sqlTable
	}
	return sharedTable
}

// insertForms are the ways to add a row, which race with each other on a lone server. Each table gets them all.
var insertForms = []string{"%s", "BEGIN; %s; COMMIT", "%s RETURNING key", "%s; SELECT pg_sleep(0)"}

// insertCycle is the number of inserts into sqlTable among which each form but the first occurs once. The others take
// AionDB time in proportion to the database: more of them would saturate even a lone server within minutes.
const insertCycle = 64

// insert returns the next of the insertForms for a row.
func (a *aiondbRows) insert(key, value string) string {
	form, n := insertForms[0], int(a.inserts.Add(1)%insertCycle)
	if n < len(insertForms) || !writtenOnce(key) {
		form = insertForms[n%len(insertForms)]
	}
	return fmt.Sprintf(form, "INSERT INTO "+tableOf(key)+" (key, value) VALUES ("+sqlText(key)+", "+sqlText(value)+")")
}

func (a *aiondbRows) put(ctx context.Context, node Node, key, value string, out *reply) (err error) {
	began := time.Now()
	var sent sending
	if writtenOnce(key) {
		_, sent, err = a.query(ctx, node, sqlTable, a.insert(key, value))
	} else {
		sent, err = a.overwrite(ctx, node, key, value)
	}
	if err != nil {
		return err
	}
	out.unsent = sent.at.Sub(began)
	return json.NewEncoder(out).Encode(written{Epoch: sent.epoch})
}

// overwrite uses no ON CONFLICT, which in AionDB can update another row.
func (a *aiondbRows) overwrite(ctx context.Context, node Node, key, value string) (sending, error) {
	table := tableOf(key)
	update := "UPDATE " + table + " SET value = " + sqlText(value) + " WHERE key = " + sqlText(key)
	result, sent, err := a.query(ctx, node, table, update)
	if err != nil || result.CommandTag.RowsAffected() > 0 {
		return sent, err
	}
	_, sent, err = a.query(ctx, node, table, a.insert(key, value))
	if reported, ok := errors.AsType[*pgconn.PgError](err); ok && reported.Code == keyExists {
		if result, sent, err = a.query(ctx, node, table, update); err == nil && result.CommandTag.RowsAffected() == 0 {
			err = reported
		}
	}
	return sent, err
}

// UncachedValue is an expression for the column value whose result AionDB does not cache. A lone server can answer a
// lookup of the plain column with a row from before the last write; see TestLoneServerCachesOldRows.
const UncachedValue = "value || ''"

func (a *aiondbRows) get(ctx context.Context, node Node, key string, out io.Writer) error {
	table := tableOf(key)
	found, _, err := a.query(ctx, node, table, "SELECT "+UncachedValue+" FROM "+table+" WHERE key = "+sqlText(key))
	if err != nil {
		return err
	}
	if len(found.Rows) == 0 {
		return &api.Error{Status: http.StatusNotFound, Code: api.CodeNotFound, Message: "no such key"}
	}
	return json.NewEncoder(out).Encode(item{Key: key, Value: string(found.Rows[0][0])})
}

func (a *aiondbRows) dump(ctx context.Context, node Node, out io.Writer) (err error) {
	var all [][][]byte
	for _, table := range []string{sqlTable, sharedTable} {
		found, _, err := a.query(ctx, node, table, "SELECT key, value FROM "+table)
		if err != nil {
			return err
		}
		all = append(all, found.Rows...)
	}
	lines := json.NewEncoder(out)
	for i := 0; i < len(all) && err == nil; i++ {
		err = lines.Encode(item{LSN: i + 1, Key: string(all[i][0]), Value: string(all[i][1])})
	}
	return err
}
