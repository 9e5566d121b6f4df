// Package ha is the high-availability layer of a database server. It decides which node
// is primary, tells the database when to change its role and what to reject, and keeps the
// metadata of the cluster in a Raft log that people can read.
//
//	  your database (WAL, SQL, clients)
//	       ^  Fence  Promote  Demote         | Position
//	       |                                 v
//	+-----------------------------  ha.Node  -------------------------------+
//	| failover: ballot -> fork -> token -> promote -> notify   fencing.Guard |
//	| fsm: members, shards, settings, keys     health: who lives, who lags   |
//	| hashicorp/raft on jsonlstore             gossip on memberlist          |
//	+------------------- one port: TLS 1.3, one secret ----------------------+
//
// An embedder implements Database and calls Open. Each promotion comes with a Guard,
// which the database asks before it acknowledges a write or answers a read that must be
// current. Node has the other methods: Propose and Read access the metadata, Status and
// Events explain what happens and why. A program that only needs to run a job on one node
// passes WhileLeading to Open instead of a database.
//
// At most one node per epoch is ever promoted. If a quorum of the voters had flushed a
// write before it was acknowledged under an open guard, the write is in the WAL of every
// later primary. There is no primary while fewer than a quorum of the voters can reach
// each other. A write that is acknowledged with fewer copies can be lost in a failover.
package ha

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The contract of a database, copied from package failover by TestDatabaseContract.

// Database is implemented by the embedding server. The driver tells it when to become
// primary, when to follow another primary, and which epochs to reject.
//
// Promote and Demote never run at the same time. Fence and Position may run at any time,
// even concurrently. They are part of every ballot and should take only milliseconds. The
// context of every call but Promote has a deadline.
//
// Position and Promote may return an error that wraps ErrStarting, for example during crash
// recovery. They are called again soon, and the database does not count as failed.
type Database interface {
	// Position returns the timeline of the last record in this node's WAL, and the LSN up
	// to which the WAL is flushed. It must never return more than is durable. The last record
	// must be complete.
	//
	// It is called continuously, even during Promote. A primary that returns only errors,
	// or nothing, for longer than consensus.StallLimit gives up the primacy.
	Position(ctx context.Context) (protocol.Position, error)

	// Fence makes the database reject WAL streams and promotions of epochs below epoch.
	//
	// When it returns nil, the WAL must be stable with respect to lower epochs: no record
	// of a lower epoch is accepted or still being written, and nothing is truncated to
	// follow a primary of a lower epoch, not even in the background. The position that is
	// read next is what this node promises. A primary of a lower epoch acknowledges no more
	// writes.
	//
	// The fence need not be durable. It is set again at every start, before any other call,
	// and when Position answers again after an error. A call with a lower epoch must not lower
	// it.
	Fence(ctx context.Context, epoch protocol.Epoch) error

	// Promote makes the database primary of p.Epoch. When it returns nil, the database
	// accepts writes and acknowledges them while p.Guard allows it. After an error the
	// database is not primary, and Demote follows.
	//
	// Promote may take as long as it needs. Its context ends when this node must no longer
	// be primary.
	//
	// It must fail if a higher epoch has been fenced, or if the WAL does not end exactly
	// where the last segment of p.Lineage starts.
	Promote(ctx context.Context, p Promotion) error

	// Demote makes the database a replica. It accepts no more writes, and follows d.Primary
	// if there is one. Demote is called at start, after the end of a primacy, and whenever
	// the primary, its address or its lineage changes, or when d.Established becomes true. A
	// repeated call with the same argument must change nothing. After an error it is called
	// again.
	//
	// Ballots do not wait for Demote. If it truncates the WAL, then only while no epoch above
	// d.Epoch is fenced, and Fence waits until it has finished or given up.
	Demote(ctx context.Context, d Demotion) error
}

// WriteStopper is implemented by a Database that can hold back new writes while those in
// progress finish. A planned switchover then fails no client's write. Without it, the
// guard closes while writes are in progress.
type WriteStopper interface {
	// StopWrites holds back new writes. It returns when all earlier writes are in the WAL
	// and flushed. Held writes wait for ResumeWrites, Demote or their own deadline.
	StopWrites(ctx context.Context) error
	// ResumeWrites undoes StopWrites.
	ResumeWrites()
}

// WriteWatcher is implemented by a Database that can report a stalled disk. Without it, a
// primary whose writes hang stays primary: its clients wait, and heartbeats need no disk.
type WriteWatcher interface {
	// WriteInFlight returns when the oldest write in progress started to wait for the disk,
	// sync included. Zero: no write is in progress. If a write takes longer than
	// consensus.StallLimit, the node gives up the primacy and does not stand for it.
	//
	// Leave out background writes that may take long on a healthy disk. A primary whose
	// writes fail, because the disk is full for example, may return when they began to fail.
	// WriteInFlight must not block. It is called often.
	WriteInFlight() time.Time
}

// QuorumPreparer is implemented by a Database that must restart to change its write quorum. It can
// do so before a failover, and not during it.
type QuorumPreparer interface {
	// PrepareQuorum receives the write quorum that a promotion of this node would get now. It is
	// called whenever that changes, and before a primary is demoted for the change. It must not
	// block. Only the quorum that Promote receives counts.
	PrepareQuorum(quorum protocol.WriteQuorum)
}

// Promotion is the argument of Database.Promote.
//
//	type Promotion struct {
//		Epoch protocol.Epoch
//		// Guard must be asked, with Check(Epoch), before every acknowledgement and before every
//		// read that has to be current. fencing.ValidFor returns how long an answer stays valid
//		// in case it is delivered late.
//		Guard *fencing.Guard
//		// Lineage is the new timeline. Its last segment belongs to Epoch.
//		Lineage protocol.Lineage
//		// Quorum defines how many nodes, and which ones, must have flushed a write before it
//		// is acknowledged. It comes from the voters that the cluster has committed, never from
//		// a setting, and does not change in this epoch. If the voters change, the database is
//		// demoted and promoted in a new epoch.
//		Quorum protocol.WriteQuorum
//
//		// Acknowledging must be called when Quorum has flushed the first record of the new
//		// timeline, and therefore everything before it. Without that call the voters of the
//		// cluster cannot be changed. The decision journal measures the failover up to that
//		// moment. Any goroutine may call it, more than once. It does not block.
//		Acknowledging func()
//
//		// Failed reports that the database has stopped working, for example because its
//		// process has died. The node gives up the primacy of Epoch at once. Any goroutine may
//		// call it. It does not block.
//		Failed func(error)
//
//		// Restart drains the sessions as for a switchover, and calls StopWrites and ResumeWrites. The
//		// node stays primary of Epoch. It is for a database that these two calls restart.
//		Restart func(context.Context) error
//	}
type Promotion = failover.Promotion

// Demotion is the argument of Database.Demote.
//
//	type Demotion struct {
//		// Epoch is the highest epoch that this node has promised itself to, or that has a primary.
//		Epoch protocol.Epoch
//		// Primary is the node to follow, NoNode if it is not known yet.
//		Primary protocol.NodeID
//		// Address is the address of the primary's database, as registered by that node.
//		Address string
//		// Lineage is the primary's timeline. A WAL that differs from it must be truncated to the
//		// common prefix before it is continued.
//		Lineage protocol.Lineage
//		// Established reports that a write quorum has flushed the first record of the primary's
//		// timeline, and therefore every write that was acknowledged before it. If this node has no
//		// record of that timeline, that quorum does not include it.
//		//
//		// It is for databases that cannot follow without destroying their data for a while, for
//		// example because they copy it anew. They should keep the old data, and their position,
//		// until then: the primary may die before any other node has its timeline. Other databases
//		// can ignore it.
//		Established bool
//	}
type Demotion = failover.Demotion
