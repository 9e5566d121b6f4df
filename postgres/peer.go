package postgres

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// sourcePort is part of the name of the socket that leads to the server of the primary.
	sourcePort = 2
	// admitted is what a node sends first on a connection to its server. Without it, the caller could
	// not know whether the server runs.
	admitted = 1
)

// peer is the server of another node.
type peer struct {
	node    protocol.NodeID
	address string // of the server, for clients
}

// dialer connects to the server of another node.
type dialer func(context.Context, peer) (net.Conn, error)

// dial connects to the server of another node, through that node if it can.
func (s *server) dialPeer(ctx context.Context, p peer) (net.Conn, error) {
	cfg := s.cfg
	if cfg.DialNode == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", p.address)
	}
	conn, err := cfg.DialNode(ctx, p.node)
	if err != nil {
		return nil, err
	}
	release := context.AfterFunc(ctx, func() { _ = conn.Close() })
	if _, err = io.ReadFull(conn, make([]byte, 1)); err != nil {
		err = fmt.Errorf("the server of node %s does not accept a connection: %w", p.node, err)
	}
	if !release() {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// askPeer runs a query on the server of a node that trusts this one.
func (s *server) askPeer(ctx context.Context, p peer, query string) ([][]string, error) {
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

// join copies between a client and a server until both sides have ended. What the server has sent
// arrives even if it closes first.
func join(client, server net.Conn) {
	joinWith(client, server, func() { _, _ = io.Copy(onlyWriter{server}, onlyReader{client}) })
}

// joinWith is join with a function that passes on what the client sends.
func joinWith(client, server net.Conn, send func()) {
	var copying sync.WaitGroup
	copying.Go(func() {
		_, _ = io.CopyBuffer(onlyWriter{client}, onlyReader{server}, make([]byte, relayBuffer))
		closeWrite(client)
	})
	send()
	_ = server.Close()
	copying.Wait()
}

// source is a socket by which PostgreSQL's programs on this machine reach the server of a primary.
type source struct {
	server   *server
	target   target
	conninfo string
	listener net.Listener
	running  sync.WaitGroup
	hidden   atomic.Pointer[commonWAL] // from the sessions that begin afterwards; nil: nothing
}

// openSource opens the socket to the server of t. Only one may be open at a time.
func openSource(own *server, t target) (*source, error) {
	dir := own.path(relayDir)
	l, err := listenFor(own.account, pgwire.SocketPath(dir, sourcePort))
	if err != nil {
		return nil, err
	}
	s := &source{server: own, target: t, listener: l}
	s.conninfo = conninfo("host", dir, "port", strconv.Itoa(sourcePort), "user", replicationRole,
		"dbname", "postgres", "passfile", own.path(passFile), "gssencmode", "disable", "connect_timeout", "10")
	s.running.Go(func() {
		for {
			program, err := l.Accept()
			if err != nil {
				return
			}
			s.running.Go(func() {
				defer program.Close()
				ctx, cancel := context.WithTimeout(t.current, relayDialTimeout)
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
		join(program, server)
		return
	}
	joinWith(program, server, func() {
		if hello, err := pgwire.ReadStartup(program); err == nil {
			_, _ = server.Write(hello.Bytes()) // after an error, the copy ends at once
			_ = copyReplies(server, program, hidden.hide, func() bool { return false })
		}
	})
}

// close closes the socket. The programs that use it must have ended.
func (s *source) close() {
	_ = s.listener.Close()
	s.running.Wait()
}

// listenFor listens on a Unix socket that only the account and root can use, whatever the umask is.
func listenFor(owner account, path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Chmod(path, 0o600), owner.own(path)); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// query runs a command on the primary, and returns the fields of all rows. more is added to conninfo.
func (s *source) query(more, command string) ([]string, error) {
	out, err := s.server.command(s.target.current, "psql", "-XAtqwz0", "-d", s.conninfo+" "+more, "-c", command).Output()
	if err != nil {
		return nil, fmt.Errorf("ask the server of node %d: %w", s.target.Primary, commandError(nil, err))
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
	flushed, err := parseLSN(fields[2])
	return identity{fields[0], flushed}, err
}

// awaitIdentity repeats identify for a primary that is still being created or promoted.
func (s *source) awaitIdentity() (identity, error) {
	for began := time.Now(); ; {
		found, err := s.identify()
		if err == nil || time.Since(began) > followPatience || sleep(s.target.current, retryMin) != nil {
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
