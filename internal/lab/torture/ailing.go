package torture

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/demodb"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ailment is how a node's database misbehaves. It lasts while ailmentFile in the node's data
// directory contains it.
type ailment string

const (
	isSlow       ailment = "slow"       // every call takes slowCall longer
	isFailing    ailment = "failing"    // Position and Promote return an error
	isRecovering ailment = "recovering" // Position and Promote return ErrStarting
	isDeaf       ailment = "deaf"       // Demote does not return, even if its context has ended

	ailmentFile = "ailment"
	slowCall    = 300 * time.Millisecond
	deafPoll    = 20 * time.Millisecond // between two looks whether Demote may return
)

var errAiling = errors.New("the database takes no connections")

// ailingDatabase is a database that misbehaves on request.
type ailingDatabase struct {
	*demodb.DB
	dir string
}

// Ailments returns the engine of a node that is tortured. The demo's database then misbehaves on request.
func Ailments(e engines.Engine) engines.Engine {
	open := e.Open
	e.Open = func(ctx context.Context, n engines.Node, dir string) (engines.Opened, error) {
		opened, err := open(ctx, n, dir)
		if db, ok := opened.DB.(*demodb.DB); ok {
			opened.DB = &ailingDatabase{db, n.Config.DataDir}
		}
		return opened, err
	}
	return e
}

func (d *ailingDatabase) ailment() ailment {
	text, _ := os.ReadFile(filepath.Join(d.dir, ailmentFile)) // usually there is none
	return ailment(text)
}

// call returns the error of a call, or delays it.
func (d *ailingDatabase) call(ctx context.Context) error {
	if d.ailment() != isSlow {
		return nil
	}
	hold(ctx, slowCall)
	return context.Cause(ctx)
}

// available is call for the methods that need a database which takes connections.
func (d *ailingDatabase) available(ctx context.Context) error {
	switch d.ailment() {
	case isFailing:
		return errAiling
	case isRecovering:
		return ha.ErrStarting
	}
	return d.call(ctx)
}

// Position implements ha.Database.
func (d *ailingDatabase) Position(ctx context.Context) (protocol.Position, error) {
	if err := d.available(ctx); err != nil {
		return protocol.Position{}, err
	}
	return d.DB.Position(ctx)
}

// Fence implements ha.Database.
func (d *ailingDatabase) Fence(ctx context.Context, epoch protocol.Epoch) error {
	if err := d.call(ctx); err != nil {
		return err
	}
	return d.DB.Fence(ctx, epoch)
}

// Promote implements ha.Database.
func (d *ailingDatabase) Promote(ctx context.Context, p ha.Promotion) error {
	if err := d.available(ctx); err != nil {
		return err
	}
	return d.DB.Promote(ctx, p)
}

// Demote implements ha.Database.
func (d *ailingDatabase) Demote(ctx context.Context, to ha.Demotion) error {
	for d.ailment() == isDeaf {
		time.Sleep(deafPoll)
	}
	if err := d.call(ctx); err != nil {
		return err
	}
	return d.DB.Demote(ctx, to)
}

// ail makes the database of a node misbehave.
func (j *injector) ail(ctx context.Context, s Step, id protocol.NodeID) error {
	if j.engine.Server != "" {
		return j.ailServer(ctx, s, id)
	}
	kinds := []ailment{isSlow, isFailing, isRecovering, isDeaf}
	path := filepath.Join(j.cluster.Node(id).DataDir, ailmentFile)
	if err := os.WriteFile(path, []byte(kinds[s.N%len(kinds)]), 0o600); err != nil {
		return err
	}
	end := j.disrupt(Ailing, id, protocol.NoNode)
	hold(ctx, s.For)
	end()
	return os.Remove(path)
}

// ailServer makes the SQL server of a node misbehave: it is killed, or it is stopped, or it
// runs while its node is stopped.
func (j *injector) ailServer(ctx context.Context, s Step, id protocol.NodeID) error {
	defer j.disrupt(Ailing, id, protocol.NoNode)()
	stop, resume := func() error { return j.cluster.SignalServer(id, syscall.SIGSTOP) },
		func() error { return j.cluster.SignalServer(id, syscall.SIGCONT) }
	switch s.N % 3 {
	case 0:
		return j.cluster.SignalServer(id, syscall.SIGKILL)
	case 1:
		stop, resume = func() error { return j.cluster.Pause(id) }, func() error { return j.cluster.Resume(id) }
	}
	if err := stop(); err != nil {
		return err
	}
	hold(ctx, s.For)
	return resume()
}
