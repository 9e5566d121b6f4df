// Package handrun lets a test make the decisions of a cluster by hand: it promotes and demotes databases
// without Raft, elections or timeouts.
package handrun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

// patience limits every wait.
const patience = time.Minute

// Database is what a Group drives.
type Database interface {
	failover.Database
	io.Closer
}

// Group is a number of databases with the timeline history that Raft would store for them.
type Group[DB Database] struct {
	T      testing.TB
	DBs    map[protocol.NodeID]DB
	Guards map[protocol.NodeID]*fencing.Guard
	// Clock is the clock of the guards that Start creates.
	Clock func() time.Duration
	// Failures receives what primaries report to Promotion.Failed.
	Failures chan error

	dir     string
	open    func(id protocol.NodeID, l net.Listener) (DB, error)
	voters  []protocol.NodeID
	addrs   sync.Map // by node ID
	history protocol.History
}

// New returns a group of the voters 1 to n. open opens a database whose replicas connect to l.
func New[DB Database](t testing.TB, n protocol.NodeID,
	open func(id protocol.NodeID, l net.Listener) (DB, error)) *Group[DB] {
	start := time.Now()
	g := &Group[DB]{
		T: t, DBs: map[protocol.NodeID]DB{}, Guards: map[protocol.NodeID]*fencing.Guard{},
		Clock: func() time.Duration { return time.Since(start) + 1 }, Failures: make(chan error, 1),
		dir: t.TempDir(), open: open,
	}
	for id := range n {
		g.voters = append(g.voters, id+1)
	}
	t.Cleanup(func() {
		for _, db := range g.DBs {
			db.Close()
		}
	})
	return g
}

// Dir returns a path for the files of a node.
func (g *Group[DB]) Dir(id protocol.NodeID) string { return filepath.Join(g.dir, id.String()) }

// Must ends the test after an error.
func (g *Group[DB]) Must(err error) {
	g.T.Helper()
	if err != nil {
		g.T.Fatal(err)
	}
}

// Context returns a context that ends if a call hangs.
func (g *Group[DB]) Context() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	g.T.Cleanup(cancel)
	return ctx
}

// Dial connects to the address that a Demotion names, which is "node:ID".
func (g *Group[DB]) Dial(ctx context.Context, addr string) (net.Conn, error) {
	port, _ := g.addrs.Load(addr)
	return new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint(port))
}

// DialNode connects to a node.
func (g *Group[DB]) DialNode(ctx context.Context, id protocol.NodeID) (net.Conn, error) {
	return g.Dial(ctx, address(id))
}

func address(id protocol.NodeID) string { return "node:" + id.String() }

// TryStart opens a database.
func (g *Group[DB]) TryStart(id protocol.NodeID) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	db, err := g.open(id, l)
	if err != nil {
		l.Close()
		return err
	}
	g.addrs.Store(address(id), l.Addr())
	g.DBs[id], g.Guards[id] = db, fencing.NewGuard(g.Clock)
	return nil
}

// Start opens databases.
func (g *Group[DB]) Start(ids ...protocol.NodeID) {
	g.T.Helper()
	for _, id := range ids {
		g.Must(g.TryStart(id))
	}
}

// Stop closes databases.
func (g *Group[DB]) Stop(ids ...protocol.NodeID) {
	g.T.Helper()
	for _, id := range ids {
		g.Must(g.DBs[id].Close())
		delete(g.DBs, id)
	}
}

// Position returns the position of a database.
func (g *Group[DB]) Position(id protocol.NodeID) protocol.Position {
	g.T.Helper()
	at, err := g.DBs[id].Position(g.T.Context())
	g.Must(err)
	return at
}

// Fence ends the present epoch on all open databases, and returns the one with the highest position.
func (g *Group[DB]) Fence() (best protocol.NodeID) {
	g.T.Helper()
	epoch := protocol.Epoch(len(g.history)) + 1
	for id, db := range g.DBs {
		g.Guards[id].CloseBelow(epoch, errors.New("ballot"))
		g.Must(db.Fence(g.Context(), epoch))
		g.Must(db.Demote(g.Context(), failover.Demotion{Epoch: epoch}))
		if best == protocol.NoNode || g.Position(id).Compare(g.Position(best)) > 0 {
			best = id
		}
	}
	return best
}

// Promote makes a node primary of the next epoch, with a lease that does not end. All others follow it.
func (g *Group[DB]) Promote(id protocol.NodeID) {
	g.T.Helper()
	g.Fence()
	epoch, at, guard := protocol.Epoch(len(g.history))+1, g.Position(id), g.Guards[id]
	g.history = append(g.history, protocol.Fork{Epoch: epoch, NodeID: id, Parent: at.Timeline, LSN: at.LSN})
	lineage, err := g.history.Lineage(epoch)
	g.Must(errors.Join(err, guard.Open(epoch)))
	guard.Extend(epoch, fencing.NoDeadline)
	g.Must(g.DBs[id].Promote(g.Context(), failover.Promotion{
		Epoch: epoch, Guard: guard, Lineage: lineage, Quorum: protocol.NewWriteQuorum(g.voters, nil),
		Failed: func(err error) {
			select {
			case g.Failures <- err:
			default:
			}
		},
	}))
	g.Follow()
}

// Follow makes all open databases follow the latest primary.
func (g *Group[DB]) Follow() {
	g.T.Helper()
	fork := g.history[len(g.history)-1]
	lineage, err := g.history.Lineage(fork.Epoch)
	g.Must(err)
	for id, db := range g.DBs {
		if id != fork.NodeID {
			g.Must(db.Demote(g.Context(), failover.Demotion{Epoch: fork.Epoch, Primary: fork.NodeID,
				Address: address(fork.NodeID), Lineage: lineage, Established: true}))
		}
	}
}

// Level waits until databases have the position of the first one, and have applied their logs.
func (g *Group[DB]) Level(ids ...protocol.NodeID) {
	g.T.Helper()
	Eventually(g.T, func() string {
		for _, id := range ids {
			var c failover.Condition
			got, want := g.Position(id), g.Position(ids[0])
			if reporter, ok := any(g.DBs[id]).(failover.ConditionReporter); ok {
				c = reporter.Condition()
			}
			if got != want || c.ReplayLag > 0 {
				return fmt.Sprintf("node %d at %v: it is at %v, %+v", id, want, got, c)
			}
		}
		return ""
	})
}

// Eventually waits until missing returns "".
func Eventually(t testing.TB, missing func() string) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	deadline := time.Now().Add(patience)
	for what := missing(); what != ""; what = missing() {
		if (<-tick.C).After(deadline) {
			t.Fatal("waited too long for " + what)
		}
	}
}
