package replica

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// AskLeave returns nil if this replica may give up its stream from t now.
func AskLeave(p *session.Peers, t role.Target) error { return askUsher(p, t, nil, stream.AskLeave) }

// AskSpare is AskLeave for a replica that should stay if commits need it, or if another one is away.
func AskSpare(p *session.Peers, t role.Target) error {
	return askUsher(p, t, stream.ErrCannotTell, stream.AskSpare)
}

// askUsher returns untrusted if the nodes take no orders.
func askUsher(p *session.Peers, t role.Target, untrusted error,
	ask func(context.Context, net.Conn, protocol.NodeID, protocol.Epoch) error) error {
	if !p.Trusted {
		return untrusted
	}
	ctx, cancel := context.WithTimeout(t.Current, stream.DialTimeout+pace.PatienceBrief) // the primary takes that long
	defer cancel()
	usher, err := p.Dial(ctx, t.Peer())
	if err != nil {
		return err
	}
	defer usher.Close()
	return ask(ctx, usher, p.Home.Node, t.Epoch())
}

// Restart stops the server for an operator, and lets the follower start it. It first waits, for a limited time, until
// this replica may give up its stream or has none that works.
func (f *Follower) Restart(ctx context.Context) error {
	_, _ = f.Chores.Query(ctx, session.Forever, "CHECKPOINT") // so that the one of the shutdown is short
	for began := time.Now(); time.Since(began) < 2*pace.Near.Work(); {
		if t := f.Role.Look().Target; !t.Named() || !f.Relay.Progress().Working || AskLeave(f.Peers, t) == nil {
			break
		}
		if err := role.Sleep(ctx, pace.Poll); err != nil {
			return err
		}
	}
	if err := f.Role.Lock(ctx); err != nil {
		return err
	}
	defer f.Role.Unlock()
	if f.Role.Look().Primacy != nil {
		return errors.New("this node has become primary meanwhile: try again")
	}
	f.Server.Stop(process.FastShutdown, process.ShutdownLimit)
	f.Role.Wake.Ring()
	return nil
}
