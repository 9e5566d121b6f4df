package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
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

// recopyCommand returns how an operator calls Recopy for this server.
func (s *server) recopyCommand() string {
	return "aiondb-ha postgres recopy " + filepath.Dir(s.cfg.Dir)
}

// damaged adds the remedy to an error that damaged data may have caused.
func (s *server) damaged(err error) error {
	return fmt.Errorf("%w. If the data is damaged, run: %s", err, s.recopyCommand())
}

func (db *DB) orderRecopy() error {
	if reason := db.Contents().Foreign; reason != "" {
		return errors.New(db.server.keeps(reason))
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.primacy != nil {
		return errors.New("this node is primary: run aiondb-ha switchover first")
	} else if !db.target.named() {
		return errors.New("this node has no primary to copy from: see aiondb-ha status")
	}
	db.recopy = db.target.epoch()
	db.follower.poke()
	return nil
}

func sendOrder(ctx context.Context, dir string, node protocol.NodeID, order string) error {
	conn, err := pgwire.Connect(ctx, filepath.Join(dir, relayDir), orderPort, replicationRole, "postgres",
		stream.OrderParameter, order, nodeParameter, node.String())
	if reported := (*pgwire.Error)(nil); errors.As(err, &reported) {
		return errors.New(reported.Message)
	}
	if err != nil {
		return fmt.Errorf("%w: this needs a running node with that directory, and root or the user of PostgreSQL", err)
	}
	return conn.Close()
}

// serveOrders takes orders from this machine until the listener is closed.
func (db *DB) serveOrders() {
	defer context.AfterFunc(db.ctx, db.orders.Close)()
	for {
		conn, err := db.orders.Accept()
		if err != nil {
			return
		}
		db.running.Go(func() {
			ctx, cancel := context.WithTimeout(db.ctx, orderTimeout)
			defer cancel()
			context.AfterFunc(ctx, func() { _ = conn.Close() })
			if hello, err := pgwire.ReadStartup(conn); err == nil {
				stream.AnswerOrder(conn, db.routeOrder(ctx, hello))
			}
		})
	}
}

func (db *DB) routeOrder(ctx context.Context, hello pgwire.Startup) error {
	if hello.Get(stream.OrderParameter) == recopyOrder {
		return db.orderRecopy()
	}
	node, err := protocol.ParseNodeID(hello.Get(nodeParameter))
	if err != nil {
		return err
	}
	if node == db.server.cfg.NodeID {
		return db.obey(hello.Get(stream.OrderParameter))
	}
	dialing, cancel := context.WithTimeout(ctx, stream.LoginTimeout)
	defer cancel()
	conn, err := db.server.dialPeer(dialing, stream.Peer{Node: node})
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
		return errors.New("that node takes no orders: upgrade it")
	}
	return err
}

// obey carries out an order for this node.
func (db *DB) obey(order string) error {
	ctx, cancel := context.WithTimeout(db.ctx, orderTimeout)
	defer cancel()
	if order != reloadOrder && order != restartOrder {
		return fmt.Errorf("this node does not know the order %q: upgrade it", order)
	}
	if _, err := db.server.configured(ctx); err != nil {
		return err
	}
	rows, err := db.chores.query(ctx, forever, "SELECT line_number, error FROM pg_hba_file_rules WHERE error IS NOT NULL")
	if err != nil {
		return err
	}
	if len(rows) > 0 {
		return fmt.Errorf("pg_hba.conf, line %s: %s", rows[0][0], rows[0][1])
	}
	if err := db.server.configurer.checkOwn(ctx, len(db.look().quorum.Nodes)); err != nil {
		return fmt.Errorf("the server would not start with its configuration. %w", err)
	}
	db.log.Info("carrying out an operator's order", "order", order)
	if order == reloadOrder {
		db.server.postmaster.Signal(syscall.SIGHUP)
		return nil
	}
	db.server.configurer.trustAgain()
	if err := db.restartServer(ctx); err != nil {
		return err
	}
	for {
		now := db.look()
		if db.server.postmaster.Ready() && (now.primacy != nil || db.relay.Progress().Working) && db.Condition().Fault == "" {
			db.applier.poke()
			return db.server.configurer.fellBack()
		}
		if db.server.configurer.fellBack() != nil { // it gets another start
			now.crash = nil
		}
		if err := cmp.Or(now.crash, sleep(ctx, retryMin)); err != nil {
			return fmt.Errorf("PostgreSQL does not work after its restart: %w", err)
		}
	}
}

func (db *DB) restartServer(ctx context.Context) error {
	if p := db.look().primacy; p != nil {
		return db.restartPrimary(ctx, p)
	}
	_, _ = db.chores.query(ctx, forever, "CHECKPOINT") // so that the one of the shutdown is short
	if err := db.awaitLeave(ctx); err != nil {
		return err
	}
	if err := db.lock(ctx); err != nil {
		return err
	}
	defer db.unlock()
	if db.look().primacy != nil {
		return errors.New("this node has become primary meanwhile: try again")
	}
	db.server.postmaster.Stop(process.FastShutdown, shutdownLimit)
	db.follower.poke()
	return nil
}
