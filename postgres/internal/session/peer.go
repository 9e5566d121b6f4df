package session

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// sourcePort is part of the name of the socket that leads to the server of the primary.
const sourcePort = 2

// Peers reaches the servers of other nodes.
type Peers struct {
	Home    *process.Home
	Trusted bool // the nodes authenticate each other, so they take orders and need no password
	// DialNode is nil if the servers connect to each other.
	DialNode func(context.Context, protocol.NodeID) (net.Conn, error)
}

// Dial connects to the server of another node, through that node if it can.
func (p *Peers) Dial(ctx context.Context, to stream.Peer) (net.Conn, error) {
	return stream.DialPeer(ctx, p.DialNode, to)
}

// Login starts a session in a database of a node that trusts this one. settings has names and values, in turn.
func (p *Peers) Login(ctx context.Context, to stream.Peer, database string, settings ...string) (*pgwire.Conn, error) {
	conn, err := p.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	return pgwire.Start(ctx, conn, process.ReplicationRole, database, settings...)
}

// Ask runs a query on the server of a node that trusts this one.
func (p *Peers) Ask(ctx context.Context, to stream.Peer, query string) ([][]string, error) {
	session, err := p.Login(ctx, to, "postgres")
	if err != nil {
		return nil, err
	}
	defer session.Close()
	return session.Query(ctx, query)
}

// Source is a socket by which PostgreSQL's programs on this machine reach the server of a primary.
type Source struct {
	home     *process.Home
	Target   role.Target
	Conninfo string
	System   string       // the identifier of the primary's database
	Flushed  protocol.LSN // by the primary, when the socket was opened
	listener net.Listener
	running  sync.WaitGroup
	Hidden   atomic.Pointer[wal.Common] // from the sessions that begin afterwards; nil: nothing
}

// OpenSource opens the socket to the server of t. It waits for a primary that is still being created or promoted.
// Only one may be open at a time.
func (p *Peers) OpenSource(t role.Target) (*Source, error) {
	dir := p.Home.Path(process.RelayDir)
	l, err := p.Home.Account().Listen(pgwire.SocketPath(dir, sourcePort))
	if err != nil {
		return nil, err
	}
	open, stop := context.WithCancel(t.Current)
	d := p.Home.Distances.To(t.Primary)
	s := &Source{home: p.Home, Target: t, listener: l}
	s.Conninfo = Conninfo("host", dir, "port", strconv.Itoa(sourcePort), "user", process.ReplicationRole,
		"dbname", "postgres", "passfile", p.Home.Path(process.PassFile), "gssencmode", "disable",
		"connect_timeout", strconv.Itoa(int((2 * d.Work()).Seconds())))
	s.running.Go(func() { // a program that stands still may be waiting for a long checkpoint, so none is killed
		for role.Sleep(open, pace.PollSlow) == nil {
			process.SignalAll(process.OfConnection(s.Conninfo), syscall.SIGCONT)
		}
	})
	s.running.Go(func() {
		defer stop()
		files.Serve(t.Current, l, func(program net.Conn) {
			s.running.Go(func() {
				defer program.Close()
				ctx, cancel := context.WithTimeout(t.Current, p.Home.Distances.To(t.Primary).Answer())
				server, err := p.Dial(ctx, t.Peer())
				cancel()
				if hidden := s.Hidden.Load(); err == nil && hidden != nil {
					stream.JoinEditing(program, server, hidden.Hide)
				} else if err == nil {
					stream.Join(program, server)
				}
			})
		})
	})
	for began := time.Now(); ; {
		if err = s.identify(); err == nil {
			return s, nil
		} else if time.Since(began) > d.Work() || role.Sleep(t.Current, pace.Retry.First) != nil {
			s.Close()
			return nil, err
		}
	}
}

// Close closes the socket. The programs that use it must have ended.
func (s *Source) Close() {
	_ = s.listener.Close()
	s.running.Wait()
}

// Query runs a command on the primary, and returns the fields of all rows. more is added to conninfo.
func (s *Source) Query(more, command string) ([]string, error) {
	// The owner of the database chooses its search_path, and could have a function run that may read every file.
	way := s.Conninfo + " options=-csearch_path=pg_catalog " + more
	out, err := s.home.Programs().Command(s.Target.Current, "psql", "-XAtqwz0", "-d", way, "-c", command).Output()
	if err != nil {
		return nil, fmt.Errorf("ask the server of node %d: %w", s.Target.Primary, process.CommandError(nil, err))
	}
	fields := strings.Split(string(out), "\x00")
	return fields[:len(fields)-1], nil
}

// identify fills in System and Flushed, if the primary is on the timeline of its epoch. It needs no free connection
// for SQL.
func (s *Source) identify() error {
	fields, err := s.Query("replication=true", "IDENTIFY_SYSTEM")
	if err != nil {
		return err
	}
	if len(fields) < 3 || fields[1] != s.timeline() {
		return fmt.Errorf("the server of node %d is not on timeline %s yet", s.Target.Primary, s.timeline())
	}
	s.System = fields[0]
	s.Flushed, err = wal.ParseLSN(fields[2])
	return err
}

func (s *Source) timeline() string { return strconv.FormatUint(uint64(s.Target.Epoch()), 10) }

// Checkpoint makes sure that the primary has written a checkpoint on its timeline. Until then pg_rewind
// finds that nothing differs. That takes no commit, for which there may be no quorum without this node.
func (s *Source) Checkpoint() error {
	fields, err := s.Query("", "SELECT timeline_id FROM pg_control_checkpoint()")
	if err != nil || slices.Equal(fields, []string{s.timeline()}) {
		return err
	}
	_, err = s.Query("", "CHECKPOINT")
	return err
}

// Flush makes the primary flush all WAL that it has, and a record more. pg_rewind takes the end of the WAL in the
// primary's memory for the place at which the data is consistent. If all commits wait for this node, nothing else
// flushes that for up to 15 s. The record of a rollback needs no quorum, and no consumer sees it.
func (s *Source) Flush() error {
	_, err := s.Query("", "BEGIN; SELECT pg_current_xact_id(); ROLLBACK")
	return err
}

// Conninfo returns a connection string of keywords and values.
func Conninfo(pairs ...string) (text string) {
	for pair := range slices.Chunk(pairs, 2) {
		text += " " + pair[0] + "='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(pair[1]) + "'"
	}
	return strings.TrimSpace(text)
}

// FetchHistories copies the primary's history files from a timeline on. A backup may have none, or those of a fork.
func (s *Source) FetchHistories(w wal.Dir, from protocol.Epoch) error {
	if err := w.Owner.MakeDir(w.Path); err != nil {
		return err
	}
	last := s.Target.Epoch()
	for timeline := max(min(from, last), 2); timeline <= last; timeline++ {
		fields, err := s.Query("replication=true", fmt.Sprintf("TIMELINE_HISTORY %d", timeline))
		if err == nil && len(fields) != 2 {
			err = fmt.Errorf("the primary has sent %d fields for the history of timeline %d", len(fields), timeline)
		}
		if err == nil {
			err = w.Owner.WriteFile(w.HistoryFile(timeline), []byte(fields[1]))
		}
		if err != nil && timeline == last { // PostgreSQL needs no other file
			return err
		}
	}
	return nil
}
