package decide

import (
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// FollowPatience is how long a replica may make no progress before the next remedy. It is a floor for Flow.
	FollowPatience = pace.Patience
	// maxFruitless is how many connections the primary must have accepted in vain by then. An unreachable
	// primary is no fault of this replica, and no remedy would help.
	maxFruitless = 3
	// maxRewinds is how many attempts to rewind for one primary may fail before the data is copied.
	maxRewinds = 8
	// MaxCrashes is how often the server may end on data that was just rewound before the data is copied.
	MaxCrashes = 3
	// maxStuck is how many restarts may leave the replay at one place before the data is copied.
	maxStuck = 2
	// RoomPatience is how long a copy that has filled a disk waits for more room. The primary's data may shrink too.
	RoomPatience = pace.MemoryLong
	// moreRoom is how many bytes a disk must gain to end that wait.
	moreRoom = 16 << 20
)

// Step is one thing that a follower can do.
type Step string

const (
	Rest      Step = "rest"    // all is well, or there is no primary
	Await     Step = "wait"    // something is under way
	Keep      Step = "keep"    // stop the server, and leave the data to the operator
	Start     Step = "start"   // start the server as a replica
	Admit     Step = "admit"   // record that new data is complete, so that this node counts again
	Connect   Step = "connect" // lead the WAL receiver to the primary
	Unblock   Step = "unblock" // end what holds up the replay
	Renew     Step = "renew"   // restart a working replica with the settings that a promotion needs
	Restart   Step = "restart" // restart a replica that makes no progress
	Rewind    Step = "rewind"  // remove the WAL that the primary does not have
	CopyAgain Step = "copy"    // replace the data by a copy of the primary's
)

// ReplicaState is all that decides the next step of a replica.
type ReplicaState struct {
	// The data:
	Usable     bool // there is a database that the cluster has used or adopted
	Foreign    bool // following would destroy data that the cluster has not written
	Rejoining  bool // it was rewound or copied, and does not count yet
	Complete   bool // the server has replayed enough WAL to make such data consistent
	Rewound    bool // for that, it needs WAL of the primary that it was rewound to
	Restored   bool // it is somebody's backup, and needs all WAL up to the primary's
	Orphaned   bool // that primary has been replaced
	Shared     bool // pg_rewind would delete other data beside its tablespaces or its WAL
	Ordered    bool // an operator wants a new copy
	Unreadable bool // the end of its WAL cannot be found

	// The server:
	Running  bool
	Starting bool // it accepts no connections yet
	Hangs    bool
	Stuck    bool // its replay has long stood still, without a known cause
	Limited  bool // its limits are lower than a primary's, so it has stopped its replay
	Delayed  bool // it replays late on purpose
	RenewDue bool // its settings do not allow a promotion, and it is this node's turn
	// Superseded means that it starts no WAL receiver, and that an update has installed programs that would start.
	Superseded bool
	Progress

	// The primary:
	Named       bool
	Established bool // a quorum has its timeline
	MayReplace  bool // the next election does not need this node's present data
	Diverged    bool // this node has WAL that the primary does not have
	Misled      bool // this node knows of a timeline without records that the primary does not continue
	Skips       bool // epochs lie between this node's timeline and the primary's, and Connect may reserve them
	Connected   bool // the relay leads there
	OnTimeline  bool // this node has a record of its timeline

	// Since the replica last worked, or since there is this primary:
	Stalled time.Duration // or since the last remedy
	Tried   Attempts

	StuckBefore int // restarts after which the replay has stuck at the same place
}

// Attempts counts what has not helped.
type Attempts struct {
	Crashes, Restarts, Rewinds int
	FailedStart                bool // the last start has not even begun a server
}

// CopyNeedsTurn reports whether an ordered copy has to wait until commits can do without this replica. A broken stream
// is no exception, because it may be back in a moment. Data that confirms no commit anyway is one.
func CopyNeedsTurn(o ReplicaState) bool {
	broken := o.Unreadable || o.Rejoining || o.Tried.FailedStart || o.Tried.Crashes >= MaxCrashes
	return o.Ordered && o.Named && o.Usable && !o.Foreign && (o.Working || !broken)
}

// CopyAwaitsRoom reports whether a copy that has filled a disk would only do so again. Each attempt costs the primary a
// checkpoint. The maps have the free bytes by directory, then and now.
func CopyAwaitsRoom(since time.Duration, before, now map[string]float64) bool {
	for dir, free := range now {
		if free >= before[dir]+moreRoom {
			return false
		}
	}
	return since < RoomPatience
}

// Replica returns the next step. Remedies escalate by progress: follow, restart, rewind, copy.
func Replica(o ReplicaState) Step {
	switch {
	case o.Foreign:
		return Keep
	case o.Named && (!o.Usable || o.Ordered || !o.Running && o.Rewound && o.Tried.Crashes >= MaxCrashes):
		return CopyAgain
	case !o.Usable, o.Restored && !o.Running && !o.Named:
		return Rest
	case !o.Running:
		return Start
	case o.Hangs || o.Silent > pace.PatienceLong: // Hurry has not helped
		return Restart
	case o.Superseded && o.Named: // the old postmaster cannot load the new library of the receiver
		return Restart
	case o.Stuck && (!o.Named || o.StuckBefore < maxStuck || !o.MayReplace):
		return Restart
	case o.Stuck:
		return CopyAgain
	case o.Rejoining && o.Complete:
		return Admit
	case o.Rejoining && !o.Rewound && !o.Restored:
		return Await
	case !o.Named && o.Open: // a fence waits for the receiver, which may wait for the replay
		return Unblock
	case !o.Named:
		return Rest
	case o.Diverged || o.Orphaned:
		return decideCut(o)
	case o.Misled, o.Gap && !o.Working && o.Tried.Restarts < maxStuck:
		return Restart
	case !o.Connected && o.Skips && o.Starting && !o.Asking: // it would take a reserved timeline for its target
		return Await
	case !o.Connected:
		return Connect
	}
	return decideStream(o)
}

// decideCut is Replica for data that cannot follow the primary as it is.
func decideCut(o ReplicaState) Step {
	switch {
	case o.Diverged && !o.MayReplace: // orphaned data counts in no election
		return Await
	case o.Shared || o.Tried.Rewinds >= maxRewinds:
		return CopyAgain
	case !o.Asking && (o.Limited || o.Delayed):
		return Restart
	case !o.Asking: // pg_rewind takes the end of the replay for the end of the WAL
		return Unblock
	case o.Orphaned: // half of an earlier rewind is no basis for another
		return CopyAgain
	}
	return Rewind
}

// decideStream is Replica for a replica whose relay leads to the primary.
func decideStream(o ReplicaState) Step {
	failing, stalled := o.Fruitless >= maxFruitless, o.Stalled > Flow(FollowPatience, o.Distance)
	switch {
	case o.Working && o.Rejoining:
		return Await
	case o.Working && o.OnTimeline && o.RenewDue:
		return Renew
	case o.Working && o.OnTimeline:
		return Rest
	case o.Open && o.OnTimeline && !failing:
		return Await
	case o.Limited, o.Delayed && !o.Established && stalled:
		return Restart
	case failing && o.Refusal != nil && o.Refusal.Code == UndefinedFile:
		if o.Restored { // the operator wants no copy, and the archive may have the file in a moment
			return Await
		}
		return CopyAgain
	case failing && stalled && o.Tried.Restarts == 0:
		return Restart
	case failing && stalled:
		return CopyAgain
	case o.Asking && !o.Open:
		return Await
	}
	return Unblock
}
