package localcluster

import (
	"bytes"
	"context"
	"io"
	"net"
	"time"

	"github.com/aiondb/aiondb-ha/internal/settings"
)

// dialect is how the clients of a cluster talk to the SQL servers of an engine.
type dialect struct {
	// environ returns what the nodes need besides their own settings. It may be nil.
	environ func(*Cluster) []string
	// rows returns the table of the clients.
	rows func(*Cluster, *sqlTransport) rows
	// host returns what psql needs as the host of a node, and login its other parameters, one a line.
	host  func(Node) string
	login func(*Cluster) string
}

// rows is a table of keys and values. Its methods write answers in the form of the demo's database.
type rows interface {
	put(ctx context.Context, node Node, key, value string, out *reply) error
	get(ctx context.Context, node Node, key string, out io.Writer) error
	dump(ctx context.Context, node Node, out io.Writer) error
	closeIdle()
}

// reply is the body of an answer.
type reply struct {
	bytes.Buffer
	// unsent is how long the client took before it sent the statement that wrote, for a login for example. The answer
	// cannot be older than that statement.
	unsent time.Duration
}

// dialect returns the zero value for an engine without an SQL server.
func (c *Cluster) dialect() dialect {
	return map[settings.Engine]dialect{
		settings.EnginePostgres: {
			rows:  func(_ *Cluster, t *sqlTransport) rows { return t },
			host:  Node.PostgresDir,
			login: func(*Cluster) string { return "user=" + sqlUser + "\ndbname=postgres" },
		},
		settings.EngineAionDB: {
			environ: (*Cluster).aiondbEnviron,
			rows:    func(c *Cluster, _ *sqlTransport) rows { return &aiondbRows{cluster: c} },
			host:    func(n Node) string { host, _, _ := net.SplitHostPort(n.WALAddr); return host },
			login:   (*Cluster).AionDBLogin,
		},
	}[c.cfg.Engine.Name]
}
