package postgres

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// sourcePort is part of the name of the socket that leads to the server of the primary.
const sourcePort = 2

// dialPeer connects to the server of another node, through that node if it can.
func (s *server) dialPeer(ctx context.Context, p stream.Peer) (net.Conn, error) {
	return stream.DialPeer(ctx, s.cfg.DialNode, p)
}

// askPeer runs a query on the server of a node that trusts this one.
func (s *server) askPeer(ctx context.Context, p stream.Peer, query string) ([][]string, error) {
	conn, err := s.dialPeer(ctx, p)
	if err != nil {
		return nil, err
	}
	session, err := pgwire.Start(ctx, conn, replicationRole, "postgres")
	if err != nil {
		return nil, err
	}
	defer session.Close()
	return session.Query(ctx, query)
}

// source is a socket by which PostgreSQL's programs on this machine reach the server of a primary.
type source struct {
	server   *server
	target   target
	conninfo string
	listener net.Listener
	running  sync.WaitGroup
	hidden   atomic.Pointer[wal.Common] // from the sessions that begin afterwards; nil: nothing
}

// openSource opens the socket to the server of t. Only one may be open at a time.
func openSource(own *server, t target) (*source, error) {
	dir := own.path(relayDir)
	l, err := own.account.Listen(pgwire.SocketPath(dir, sourcePort))
	if err != nil {
		return nil, err
	}
	s := &source{server: own, target: t, listener: l}
	s.conninfo = conninfo("host", dir, "port", strconv.Itoa(sourcePort), "user", replicationRole,
		"dbname", "postgres", "passfile", own.path(passFile), "gssencmode", "disable", "connect_timeout", "10")
	s.running.Go(func() {
		for {
			program, err := files.Accept(t.current, l)
			if err != nil {
				return
			}
			s.running.Go(func() {
				defer program.Close()
				ctx, cancel := context.WithTimeout(t.current, stream.DialTimeout)
				server, err := own.dialPeer(ctx, t.peer())
				cancel()
				if err == nil {
					s.join(program, server)
				}
			})
		}
	})
	return s, nil
}

// join connects a program to the server.
func (s *source) join(program, server net.Conn) {
	hidden := s.hidden.Load()
	if hidden == nil {
		stream.Join(program, server)
		return
	}
	stream.JoinEditing(program, server, hidden.Hide)
}

// close closes the socket. The programs that use it must have ended.
func (s *source) close() {
	_ = s.listener.Close()
	s.running.Wait()
}

// query runs a command on the primary, and returns the fields of all rows. more is added to conninfo.
func (s *source) query(more, command string) ([]string, error) {
	// The owner of the database chooses its search_path, and could have a function run that may read every file.
	way := s.conninfo + " options=-csearch_path=pg_catalog " + more
	out, err := s.server.programs.Command(s.target.current, "psql", "-XAtqwz0", "-d", way, "-c", command).Output()
	if err != nil {
		return nil, fmt.Errorf("ask the server of node %d: %w", s.target.Primary, process.CommandError(nil, err))
	}
	fields := strings.Split(string(out), "\x00")
	return fields[:len(fields)-1], nil
}

// identity is what a primary says about its database.
type identity struct {
	system  string
	flushed protocol.LSN
}

// identify returns the identity of the primary, if its server is on the timeline of its epoch. It needs no free
// connection for SQL.
func (s *source) identify() (identity, error) {
	fields, err := s.query("replication=true", "IDENTIFY_SYSTEM")
	if err != nil {
		return identity{}, err
	}
	if len(fields) < 3 || fields[1] != s.timeline() {
		return identity{}, fmt.Errorf("the server of node %d is not on timeline %s yet", s.target.Primary, s.timeline())
	}
	flushed, err := wal.ParseLSN(fields[2])
	return identity{fields[0], flushed}, err
}

// awaitIdentity repeats identify for a primary that is still being created or promoted.
func (s *source) awaitIdentity() (identity, error) {
	for began := time.Now(); ; {
		found, err := s.identify()
		if err == nil || time.Since(began) > decide.FollowPatience || sleep(s.target.current, retryMin) != nil {
			return found, err
		}
	}
}

func (s *source) timeline() string { return strconv.FormatUint(uint64(s.target.epoch()), 10) }

// checkpoint makes sure that the primary has written a checkpoint on its timeline. Until then pg_rewind
// finds that nothing differs. That takes no commit, for which there may be no quorum without this node.
func (s *source) checkpoint() error {
	fields, err := s.query("", "SELECT timeline_id FROM pg_control_checkpoint()")
	if err != nil || slices.Equal(fields, []string{s.timeline()}) {
		return err
	}
	_, err = s.query("", "CHECKPOINT")
	return err
}
