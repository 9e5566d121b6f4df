package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// An order looks like the start of a session. It goes to a socket of the local node, which passes it to
// the usher of the node that it is for. The answer is "ready", or an error.
const (
	// orderPort is part of the name of that socket.
	orderPort = 3
	// orderTimeout limits an order, the checkpoint of a restart included.
	orderTimeout = 10 * time.Minute

	nodeParameter             = "aiondb_ha.node"
	reloadOrder, restartOrder = "reload", "restart"
	recopyOrder               = "recopy"
	// slotsOrder comes from a primary that has slots, and before it hands over.
	slotsOrder = "slots"
	// dryPrefix makes an order a dry run. An earlier release refuses the unknown name, but would ignore a parameter.
	dryPrefix = "dry run of "
)

// Reload makes the server of a node read its configuration, unless that has an error. dir is the
// Config.Dir of any running node on this machine. Orders for other nodes need Config.TrustListener.
func Reload(ctx context.Context, dir string, node protocol.NodeID) error {
	return sendOrder(ctx, dir, node, reloadOrder)
}

// Restart is like Reload, but restarts the server in its role, and waits until it works again.
func Restart(ctx context.Context, dir string, node protocol.NodeID) error {
	return sendOrder(ctx, dir, node, restartOrder)
}

// Recopy orders the running replica whose Config.Dir is dir to replace its data by a copy of the primary's.
// It does not wait for that. The old data stays until the copy is durable, and for good if it is foreign.
func Recopy(ctx context.Context, dir string) error {
	return sendOrder(ctx, dir, protocol.NoNode, recopyOrder)
}

func sendOrder(ctx context.Context, dir string, node protocol.NodeID, order string) error {
	if dry.Run(ctx) {
		order = dryPrefix + order
	}
	conn, err := pgwire.Connect(ctx, filepath.Join(dir, process.RelayDir), orderPort, process.ReplicationRole, "postgres",
		stream.OrderParameter, order, nodeParameter, node.String())
	if reported := (*pgwire.Error)(nil); errors.As(err, &reported) {
		if order == dryPrefix+recopyOrder && strings.Contains(reported.Message, `"`+node.String()+`"`) {
			return errors.New("this node does not know dry runs" + stream.UnknownOrder) // it has looked for the addressee
		}
		return errors.New(reported.Message)
	}
	if err != nil {
		return fmt.Errorf("%w: this needs a running node with that directory, and root or the user of PostgreSQL", err)
	}
	return conn.Close()
}

// serveOrders takes orders from this machine until the listener is closed.
func (db *DB) serveOrders() {
	defer context.AfterFunc(db.role.Life, db.orders.Close)()
	db.orders.Serve(func(conn *net.UnixConn) {
		db.running.Go(func() {
			ctx, cancel := context.WithTimeout(db.role.Life, orderTimeout)
			defer cancel()
			context.AfterFunc(ctx, func() { _ = conn.Close() })
			if hello, err := pgwire.ReadStartup(conn); err == nil {
				stream.AnswerOrder(conn, db.routeOrder(ctx, hello))
			}
		})
	})
}

func (db *DB) routeOrder(ctx context.Context, hello pgwire.Startup) error {
	switch hello.Get(stream.OrderParameter) {
	case recopyOrder:
		return db.follower.OrderCopy()
	case dryPrefix + recopyOrder:
		return db.follower.CheckCopy()
	}
	node, err := protocol.ParseNodeID(hello.Get(nodeParameter))
	if err != nil {
		return err
	}
	if node == db.server.Node {
		return db.obey(hello.Get(stream.OrderParameter))
	}
	dialing, cancel := context.WithTimeout(ctx, db.server.Distances.To(node).Work())
	defer cancel()
	conn, err := db.peers.Dial(dialing, stream.Peer{Node: node})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	answer, err := pgwire.Login(conn, hello)
	if reported := (*pgwire.Error)(nil); errors.As(err, &reported) && reported.Code == "" {
		return errors.New(reported.Message)
	}
	if pgwire.Unauthorized(err) || err == nil && !bytes.Equal(answer, stream.Obeyed) {
		return errors.New("that node takes no orders" + stream.UnknownOrder)
	}
	return err
}

// newOrder returns an order for routeOrder.
func newOrder(order string, node protocol.NodeID) pgwire.Startup {
	return pgwire.NewStartup("user", process.ReplicationRole, "database", "postgres", stream.OrderParameter, order,
		nodeParameter, node.String())
}

// obey carries out an order for this node.
func (db *DB) obey(order string) error {
	ctx, cancel := context.WithTimeout(db.role.Life, orderTimeout)
	defer cancel()
	if order == slotsOrder {
		return db.owner.Slots.CopyNow(ctx)
	}
	order, dryRun := strings.CutPrefix(order, dryPrefix)
	if order != reloadOrder && order != restartOrder {
		return fmt.Errorf("this node does not know the order %q%s", order, stream.UnknownOrder)
	}
	if _, err := db.configurer.Configured(ctx); err != nil {
		return err
	}
	rows, err := db.chores.Query(ctx, session.Forever,
		"SELECT line_number, error FROM pg_hba_file_rules WHERE error IS NOT NULL")
	if err != nil && db.operations.Restarting() {
		return fmt.Errorf("%v for another command: repeat this one when that has ended",
			ops.Operation{Kind: ops.ServerRestart, Node: db.server.Node})
	} else if err != nil {
		return err
	}
	if len(rows) > 0 {
		return fmt.Errorf("pg_hba.conf, line %s: %s", rows[0][0], rows[0][1])
	}
	if err := db.configurer.CheckOwn(ctx, db.server.Current(), len(db.role.Look().Quorum.Nodes)); err != nil {
		return err
	}
	if dryRun {
		return rehearse(db, order)
	}
	db.server.Log.Info("carrying out an operator's order", "order", order)
	if order == reloadOrder {
		db.server.Signal(syscall.SIGHUP)
		return nil
	}
	if err := process.FindUpdate(db.server).Obstacle; err != nil {
		return err
	}
	db.follower.NoteRestart("stopping", "")
	db.operations.restarts.Add(1)
	defer db.operations.restarts.Add(-1)
	db.configurer.FellBack.Set(nil)
	if err := db.restartServer(ctx); err != nil {
		return err
	}
	return awaitRestart(ctx, db)
}

// rehearse returns why an order would be refused although the configuration is sound. It takes no turn.
func rehearse(db *DB, order string) error {
	if order == reloadOrder {
		return nil
	}
	return cmp.Or(process.FindUpdate(db.server).Obstacle, db.role.Look().Running().Start(ops.ServerRestart),
		db.follower.CheckRestart())
}

// awaitRestart waits until the server works again.
func awaitRestart(ctx context.Context, db *DB) error {
	for started := time.Now(); ; {
		now, fault := db.role.Look(), db.Condition().Fault
		db.follower.NoteRestart("starting", fault)
		// PostgreSQL opens no stream before it has replayed the WAL that it has, which takes as long as the delay.
		delayed := now.Primacy == nil && db.server.Ready() && db.follower.AwaitsDelay(ctx)
		switch {
		case !db.server.Ready() || now.Primacy == nil && !delayed && !db.relay.Progress().Working:
			started = time.Now()
		case fault == "" || delayed:
			db.applier.Wake.Ring()
			return db.configurer.FellBack.Look()
		case time.Since(started) > db.server.Distances.To().Extend(pace.PatienceLong):
			return errors.New("PostgreSQL does not work after its restart: " + fault)
		}
		if db.configurer.FellBack.Look() != nil { // it gets another start
			now.Crash = nil
		}
		if err := cmp.Or(now.Crash, role.Sleep(ctx, pace.Retry.First)); err != nil {
			return fmt.Errorf("PostgreSQL does not work after its restart: %w", err)
		}
	}
}

func (db *DB) restartServer(ctx context.Context) error {
	if err := db.role.Look().Running().Start(ops.ServerRestart); err != nil {
		return err
	}
	if p := db.role.Look().Primacy; p != nil {
		return db.handover.Restart(ctx, p)
	}
	return db.follower.Restart(ctx)
}
