package failover

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Identifier is implemented by a Database that can distinguish its data from that of any other database.
// The cluster commits the identity of its database. A node that holds another one is not promoted, is not
// counted in a ballot, and gets no primary to follow.
//
// Without it, a node recognizes another database only by a position that is not in the timeline history.
type Identifier interface {
	// Contents describes the data. It is called after every call of Position, and must not block. If
	// Position has returned the position of some data, Contents must already describe that data.
	Contents() Contents
}

// Contents is the result of Identifier.Contents.
type Contents struct {
	// ID is chosen when a database is created. It is stored with the data, and every copy has the same.
	// It is empty if there is no data, or if the data is older than its engine's identities. Such data never
	// gets one: the cluster would take it for another database.
	ID string
	// Kept is for a database whose Position can be inside a record, and so can decrease in a crash or at
	// a fence. It is a recent position that only a rewind undoes, or zero if none is known at present.
	// nil: every result of Position is such a position.
	Kept *protocol.Position
	// Foreign is why the database refuses to follow its primary, if that would destroy data that this
	// cluster has not written: a fork with the same ID, for example. It is empty otherwise.
	Foreign string
}

// Discarder is implemented by a Database that can give up its data on an operator's order, which is
// `aiondb-ha node discard`. Without it, the operator stops the node and moves the data away.
type Discarder interface {
	// Discard makes the database empty, durably: its position and its Contents are zero afterwards. It
	// should move the data aside, and log where to. It is called only on a replica, but other calls may
	// run at the same time. It has no deadline, and is called again after an error.
	Discard(ctx context.Context) error
}

// Rewinder is implemented by a Discarder whose Demote can also cut off writes that were acknowledged. If a recovery has
// left out such writes, `aiondb-ha node discard` calls KeepCopy in place of Discard, and the node then follows the
// primary. That saves a copy of the whole database over the network.
type Rewinder interface {
	// KeepCopy stores a copy of the data, durably, and should log where. The data itself stays as it is. It is called
	// like Discard. After an error, Discard is called.
	KeepCopy(ctx context.Context) error
}
