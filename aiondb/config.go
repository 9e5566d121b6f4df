// Package aiondb makes an unmodified AionDB server highly available. DB implements ha.Database.
//
//	client ──► gate ──► server of the primary
//	             ▲         │ appends to its two logs
//	      guard ─┤         ▼
//	             └─ committed ◄── replicated log ──► the mirror on every node
//
// The gate holds each answer until a write quorum has everything that the server had written by then. On a
// standby, a server follows the mirror without ending its recovery until a failover. docs/aiondb/run.md is the manual.
package aiondb

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/protocol"
)

// DefaultBin is the name of AionDB's program.
const DefaultBin = "aiondb"

// Config is what Open needs. Zero values mean the defaults that are named.
type Config struct {
	NodeID protocol.NodeID
	// Dir holds the replicated log, the mirror and the working directory of the server.
	Dir string
	// Adopt is a directory in which a lone server may have left a database. An empty node starts with a copy of
	// it. The directory is marked as the cluster's, and its database must not change from then on.
	Adopt string
	// Bin is the server's program. Default: DefaultBin on the PATH.
	Bin string
	// Addr is where the primary accepts SQL clients. A standby refuses connections.
	Addr string
	// Environ is the environment of the server, in the form of os.Environ.
	Environ []string
	// Certificate returns the current certificate for SQL clients; see ha.Prepared. It is used if Environ requires TLS
	// and names no files. Default: the files are needed.
	Certificate func() *tls.Certificate
	// Passwords returns one value for each accepted cluster secret, the one in use first; see ha.Prepared. The primary
	// replaces the role of the nodes if it was made under none of them. Default: the role stays.
	Passwords func() []protocol.Secret
	// CheckpointBytes is the growth of the server's log between two snapshots. Default: the size of the
	// database, and at least 8 MiB.
	CheckpointBytes int64
	// ColdStandby saves the memory of a standby server, so a promotion includes the whole start of a server. Default:
	// a standby keeps a child process that has loaded the database and follows the mirror.
	ColdStandby bool
	// Unscheduled passes writes to the server as they come. It is only for a server whose races between inserts are
	// cured. Default: writes take turns where the server would lose or duplicate rows.
	Unscheduled bool
	// Host runs a server in this process whenever no standby server is there to promote. Default: every server is a
	// child process.
	Host Host

	// Listener accepts the other nodes, and DialNode connects to one; see ha.Prepared. Once Open has succeeded,
	// the DB closes the Listener.
	Listener net.Listener
	DialNode func(context.Context, protocol.NodeID) (net.Conn, error)
	// Logger also receives the output of a child process. Default: no log.
	Logger hclog.Logger

	// Only tests set these.
	maxLogBytes int64
	uncorrected bool
}

// Host is a process that contains the server. Its methods must not block.
type Host interface {
	// Run starts the server with an environment. It is called at most once.
	Run(environ []string)
	// Restart closes the node and starts the process again, which is the only way to end its server.
	Restart()
}

// Validate reports all problems of c that can be found without a change on disk.
func (c Config) Validate() error {
	_, program := FindBin(c.Bin)
	env := parseEnvironment(c.Environ)
	_, _, clients := env.clientTLS(c.Addr, c.Certificate)
	errs := []error{program, env.check(), clients, env.checkEncryption(c.Dir)}
	if c.Dir == "" || c.NodeID == protocol.NoNode || c.CheckpointBytes < 0 {
		errs = append(errs, errors.New("Dir and NodeID must be set, and CheckpointBytes must not be negative"))
	}
	return errors.Join(errs...)
}

// FindBin returns the absolute path of the server's program; "" means DefaultBin.
func FindBin(name string) (string, error) {
	path, err := exec.LookPath(cmp.Or(name, DefaultBin))
	if err != nil {
		return "", fmt.Errorf("find AionDB's server: %w: give the path of its program with --aiondb-bin", err)
	}
	return filepath.Abs(path)
}
