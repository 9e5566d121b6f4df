package stream

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// leaveOrder asks the usher whether a node may give up its stream and open another through the relay. The answer is
// that to a seatOrder, with the name of that next stream.
const leaveOrder = "leave"

// spareOrder is a leaveOrder that is granted to one node at a time, and only if commits can do without it.
const spareOrder = "spare"

// ErrCannotTell is the error of AskSpare with a primary of an earlier release.
var ErrCannotTell = errors.New("the primary's node cannot tell whether commits need this replica")

// absence is the time in which a node has given up its stream by choice.
type absence struct {
	began time.Time
	next  string // the name of its next WAL sender; "": the last one may still run
}

// AskLeave returns nil if a node may give up its stream now. A primary of an earlier release always allows it.
func AskLeave(ctx context.Context, usher net.Conn, node protocol.NodeID, epoch protocol.Epoch) error {
	if _, err := ask(ctx, usher, leaveOrder, node, epoch); !errors.Is(err, errOldPrimary) {
		return err
	}
	return nil
}

// AskSpare returns nil if a node may give up its stream now, and no commit will wait for it.
func AskSpare(ctx context.Context, usher net.Conn, node protocol.NodeID, epoch protocol.Epoch) error {
	if _, err := ask(ctx, usher, spareOrder, node, epoch); !errors.Is(err, errOldPrimary) {
		return err
	}
	return ErrCannotTell
}

// serveLeave answers a leaveOrder or a spareOrder.
func (u *Usher) serveLeave(ctx context.Context, node io.Writer, hello pgwire.Startup) {
	receiver := hello.Get("application_name")
	answer := pgwire.Message(seatMessage, []byte(MemberPrefix+receiver))
	if err := u.grantLeave(ctx, receiver, hello.Get(epochParameter), hello.Get(OrderParameter) == spareOrder); err != nil {
		answer = fatal(seatRefused, err.Error())
	}
	_, _ = node.Write(answer) // the node may have gone
}

func (u *Usher) grantLeave(ctx context.Context, receiver, epochText string, ifSpare bool) error {
	id, epoch, err := parseAsker(receiver, epochText)
	if err != nil {
		return err
	}
	asked := time.Now()
	if err := u.host.MayLeave(ctx, id, ifSpare); err != nil {
		return err
	}
	u.offering.Lock()
	defer u.offering.Unlock()
	if ifSpare && !u.moved.Before(asked) { // the host has counted on a node that has left meanwhile
		return ErrNotItsTurn
	}
	if err := u.host.Serves(epoch); err != nil {
		return err
	}
	u.noteAbsence(receiver, "")
	return nil
}

// noteAbsence needs the lock offering.
func (u *Usher) noteAbsence(receiver, next string) {
	if u.absent == nil {
		u.absent = map[string]absence{}
	}
	u.moved = time.Now()
	u.absent[receiver] = absence{began: u.moved, next: next}
}

// expectRelay notes that the next sender of a receiver is one for the relay, if the expected name has been instead.
func (u *Usher) expectRelay(receiver, instead string) {
	u.offering.Lock()
	defer u.offering.Unlock()
	if a, has := u.absent[receiver]; has && a.next == instead {
		u.absent[receiver] = absence{began: a.began, next: MemberPrefix + receiver}
	}
}

// Expected reports whether a node has just given up its stream by choice. name is that of its next WAL sender, or ""
// until the node has asked for one. The answer includes all that the host has allowed before the call.
func (u *Usher) Expected(id protocol.NodeID) (name string, expected bool) {
	u.offering.Lock()
	defer u.offering.Unlock()
	a := u.absent[NodeName(id)]
	return a.next, time.Since(a.began) < moveTimeout
}
