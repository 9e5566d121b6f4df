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

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	aiondbUser = "admin"
	// aiondbIdle limits the idle connections to a node, because a server limits the sessions of a role.
	aiondbIdle = 24
)

// aiondbEnviron lets AionDB run with throwaway data on this machine, and keeps it from the user's own database.
func (c *Cluster) aiondbEnviron() []string {
	env := []string{
		"AIONDB_STORAGE_DATA_DIR=", "AIONDB_ALLOW_UNENCRYPTED_STORAGE=true", "AIONDB_ALLOW_PLAINTEXT_PUBLIC=true",
		"AIONDB_PGWIRE_TLS_MODE=disable", "AIONDB_BOOTSTRAP_USER=" + aiondbUser, "AIONDB_BOOTSTRAP_PASSWORD=" + c.password,
		"AIONDB_LIMITS_MAX_RESULT_ROWS=10000000", "AIONDB_LIMITS_MAX_RESULT_BYTES=268435456",
		"AIONDB_LIMITS_MAX_MEMORY_BYTES=1073741824", "AIONDB_DISABLE_MEMORY_GUARD=true",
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
	idle    sync.Map // a chan *pgconn.PgConn by node ID
}

func (a *aiondbRows) pool(id protocol.NodeID) chan *pgconn.PgConn {
	pool, _ := a.idle.LoadOrStore(id, make(chan *pgconn.PgConn, aiondbIdle))
	return pool.(chan *pgconn.PgConn)
}

func (a *aiondbRows) take(id protocol.NodeID) *pgconn.PgConn {
	select {
	case conn := <-a.pool(id):
		return conn
	default:
		return nil
	}
}

func (a *aiondbRows) drain(id protocol.NodeID) {
	for conn := a.take(id); conn != nil; conn = a.take(id) {
		conn.Conn().Close()
	}
}

func (a *aiondbRows) closeIdle() {
	for _, n := range a.cluster.Nodes() {
		a.drain(n.ID)
	}
}

// query runs a statement, and creates the table if it is missing. It returns the rows and the epoch of the session.
func (a *aiondbRows) query(ctx context.Context, node Node, sql string) (_ [][][]byte, _ protocol.Epoch, err error) {
	conn := a.take(node.ID)
	if conn == nil {
		if conn, err = pgconn.Connect(ctx, a.cluster.AionDBConnString(node)); err != nil {
			return nil, 0, &api.Error{Status: http.StatusServiceUnavailable, Code: api.CodeNotPrimary, Message: err.Error()}
		}
	}
	results, err := conn.Exec(ctx, sql).ReadAll()
	if reported, ok := errors.AsType[*pgconn.PgError](err); ok && reported.Code == noTable {
		if _, err = conn.Exec(ctx, createTable).ReadAll(); err == nil {
			results, err = conn.Exec(ctx, sql).ReadAll()
		}
	}
	epoch, unknown := strconv.ParseUint(conn.ParameterStatus("aiondb_ha_epoch"), 10, 64)
	if conn.IsClosed() {
		a.drain(node.ID) // the gate closes all at once
	} else {
		select {
		case a.pool(node.ID) <- conn:
		default:
			conn.Conn().Close()
		}
	}
	if err = cmp.Or(err, unknown); err != nil {
		return nil, 0, err
	}
	return results[0].Rows, protocol.Epoch(epoch), nil
}

func sqlText(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

func (a *aiondbRows) put(ctx context.Context, node Node, key, value string, out io.Writer) error {
	_, epoch, err := a.query(ctx, node, fmt.Sprintf("INSERT INTO %s (key, value) VALUES (%s, %s) "+
		"ON CONFLICT (key) DO UPDATE SET value = excluded.value", sqlTable, sqlText(key), sqlText(value)))
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(written{Epoch: epoch})
}

func (a *aiondbRows) get(ctx context.Context, node Node, key string, out io.Writer) error {
	found, _, err := a.query(ctx, node, "SELECT value FROM "+sqlTable+" WHERE key = "+sqlText(key))
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return &api.Error{Status: http.StatusNotFound, Code: api.CodeNotFound, Message: "no such key"}
	}
	return json.NewEncoder(out).Encode(item{Key: key, Value: string(found[0][0])})
}

func (a *aiondbRows) dump(ctx context.Context, node Node, out io.Writer) error {
	a.drain(node.ID) // they may be of an earlier epoch
	found, _, err := a.query(ctx, node, "SELECT key, value FROM "+sqlTable)
	lines := json.NewEncoder(out)
	for i := 0; i < len(found) && err == nil; i++ {
		err = lines.Encode(item{LSN: i + 1, Key: string(found[i][0]), Value: string(found[i][1])})
	}
	return err
}
