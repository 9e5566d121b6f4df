// Package aiontest has what the tests of the engine aiondb share: the server, SQL clients and a workload. The server is
// the program that AIONDB_BIN names, or else a stand-in.
package aiontest

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
)

const (
	// User and Password are those of the superuser that Environ creates.
	User     = "admin"
	Password = `A l0ng p'ass\word` //nolint:gosec // of throwaway servers
	// patience limits a statement.
	patience = time.Minute
)

var (
	buildDir string
	built    sync.Map // of func() error, by name
)

// Main runs the tests of a package that builds programs.
func Main(m *testing.M) {
	var err error
	if buildDir, err = os.MkdirTemp("", "aiondb-ha-programs-"); err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(buildDir) }()
	m.Run()
}

// Build runs a compiler once, with "-o" and the path that it returns before the last of the arguments.
func Build(t testing.TB, name, compiler string, args ...string) string {
	t.Helper()
	path := filepath.Join(buildDir, name)
	once, _ := built.LoadOrStore(name, sync.OnceValue(func() error {
		cmd := exec.Command(compiler, slices.Insert(args, len(args)-1, "-o", path)...) //nolint:gosec // go or cc
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build %s: %w\n%s", name, err, out)
		}
		return nil
	}))
	if err := once.(func() error)(); err != nil {
		t.Fatal(err)
	}
	return path
}

// Server returns the program of the server.
func Server(t testing.TB) string {
	t.Helper()
	if bin := os.Getenv("AIONDB_BIN"); bin != "" {
		return bin
	}
	t.Log("left out: the real AionDB server, in favor of a stand-in; set AIONDB_BIN")
	return Build(t, "standin", "go", "build", "github.com/aiondb/aiondb-ha/internal/lab/aiontest/standin")
}

// Environ returns the environment of a server.
func Environ(more ...string) []string {
	return append([]string{"AIONDB_ALLOW_UNENCRYPTED_STORAGE=true", "AIONDB_BOOTSTRAP_USER=" + User,
		"AIONDB_BOOTSTRAP_PASSWORD=" + Password, "AIONDB_LIMITS_MAX_RESULT_ROWS=1000000", "RUST_MIN_STACK=67108864"},
		more...)
}

// FreeAddr returns an address that is reserved until the test ends, so that no cluster chooses it for a node.
func FreeAddr(t testing.TB) string { return freeport.Addr(t) }

// ConnString returns the connection string of the superuser for a list of addresses.
func ConnString(addrs ...string) string {
	return "postgres://" + url.UserPassword(User, Password).String() + "@" + strings.Join(addrs, ",") + "/default"
}

// Lone runs a program as a server without a cluster, until the test ends or kill is called.
func Lone(t testing.TB, bin, dataDir string, environ ...string) (c *Client, kill func()) {
	t.Helper()
	addr := FreeAddr(t)
	cmd := exec.Command(bin, "--no-observability")
	cmd.Env = Environ(append(environ, "AIONDB_STORAGE_DATA_DIR="+dataDir, "AIONDB_PGWIRE_LISTEN_ADDR="+addr)...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	kill = sync.OnceFunc(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	t.Cleanup(kill)
	return Connect(t, ConnString(addr)), kill
}

// Client is a session.
type Client struct {
	*pgconn.PgConn
	t testing.TB
}

// Connect waits until a server accepts a session.
func Connect(t testing.TB, connString string) *Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	conn, err := Dial(ctx, connString)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Conn().Close() })
	return &Client{conn, t}
}

// Dial tries to connect every few milliseconds, until ctx ends.
func Dial(ctx context.Context, connString string) (*pgconn.PgConn, error) {
	cfg, err := pgconn.ParseConfig(connString)
	if err != nil {
		return nil, err
	}
	for {
		conn, err := pgconn.ConnectConfig(ctx, cfg)
		if err == nil {
			return conn, nil
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Try runs statements, and returns their rows in ascending order, with "|" between the columns.
func (c *Client) Try(sql string) (rows []string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	results, err := c.Exec(ctx, sql).ReadAll()
	for _, result := range results {
		for _, row := range result.Rows {
			rows = append(rows, string(bytes.Join(row, []byte("|"))))
		}
	}
	slices.Sort(rows)
	return rows, err
}

// Do runs statements one by one, and returns the rows of the last. It ends the test after an error.
func (c *Client) Do(statements ...string) (rows []string) {
	c.t.Helper()
	for _, sql := range statements {
		var err error
		if rows, err = c.Try(sql); err != nil {
			c.t.Fatalf("%.200s: %v", sql, err)
		}
	}
	return rows
}

// Want checks the rows of a query.
func (c *Client) Want(sql string, want ...string) {
	c.t.Helper()
	if got := c.Do(sql); !slices.Equal(got, want) {
		c.t.Fatalf("%s: got %.20q, want %q", sql, got, want)
	}
}
