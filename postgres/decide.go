package postgres

import (
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

const (
	// followPatience is how long a replica may make no progress before the next remedy.
	followPatience = 5 * time.Second
	// maxFruitless is how many connections the primary must have accepted in vain by then. An unreachable
	// primary is no fault of this replica, and no remedy would help.
	maxFruitless = 3
	// receiverPatience is how long a WAL receiver, which reports every second, may be silent.
	receiverPatience = 30 * time.Second
	// maxRewinds is how many attempts to rewind for one primary may fail before the data is copied.
	maxRewinds = 8
	// maxCrashes is how often the server may end on data that was just rewound before the data is copied.
	maxCrashes = 3
	// maxStuck is how many restarts may leave the replay at one place before the data is copied.
	maxStuck = 2
)

// step is one thing that a follower can do.
type step string

const (
	rest      step = "rest"    // all is well, or there is no primary
	await     step = "wait"    // something is under way
	keep      step = "keep"    // stop the server, and leave the data to the operator
	start     step = "start"   // start the server as a replica
	admit     step = "admit"   // record that new data is complete, so that this node counts again
	connect   step = "connect" // lead the WAL receiver to the primary
	unblock   step = "unblock" // end what holds up the replay
	renew     step = "renew"   // restart a working replica with the settings that a promotion needs
	restart   step = "restart" // restart a replica that makes no progress
	rewind    step = "rewind"  // remove the WAL that the primary does not have
	copyAgain step = "copy"    // replace the data by a copy of the primary's
)

// observation is all that decides the next step of a replica.
type observation struct {
	// The data:
	usable    bool // there is a database that the cluster has used or adopted
	foreign   bool // following would destroy data that the cluster has not written
	rejoining bool // it was rewound or copied, and does not count yet
	complete  bool // the server has replayed enough WAL to make such data consistent
	rewound   bool // for that, it needs WAL of the primary that it was rewound to
	restored  bool // it is somebody's backup, and needs all WAL up to the primary's
	orphaned  bool // that primary has been replaced
	shared    bool // pg_rewind would delete other data beside its tablespaces or its WAL
	ordered   bool // an operator wants a new copy

	// The server:
	running  bool
	hangs    bool
	stuck    bool // its replay has long stood still, without a known cause
	limited  bool // its limits are lower than a primary's, so it has stopped its replay
	delayed  bool // it replays late on purpose
	renewDue bool // its settings do not allow a promotion, and it is this node's turn
	stream.Progress

	// The primary:
	named       bool
	established bool // a quorum has its timeline
	mayReplace  bool // the next election does not need this node's present data
	diverged    bool // this node has WAL that the primary does not have
	misled      bool // this node knows of a timeline without records that the primary does not continue
	connected   bool // the relay leads there
	onTimeline  bool // this node has a record of its timeline

	// Since the replica last worked, or since there is this primary:
	stalled time.Duration // or since the last remedy
	tried   attempts

	stuckBefore int // restarts after which the replay has stuck at the same place
}

// attempts counts what has not helped.
type attempts struct{ crashes, restarts, rewinds int }

// decide returns the next step. Remedies escalate by progress: follow, restart, rewind, copy.
func decide(o observation) step {
	switch {
	case o.foreign:
		return keep
	case o.named && (!o.usable || o.ordered || !o.running && o.rewound && o.tried.crashes >= maxCrashes):
		return copyAgain
	case !o.usable, o.restored && !o.running && !o.named:
		return rest
	case !o.running:
		return start
	case o.hangs || o.Silent > receiverPatience:
		return restart
	case o.stuck && o.named && (o.stuckBefore < maxStuck || !o.mayReplace):
		return restart
	case o.stuck && o.named:
		return copyAgain
	case o.rejoining && o.complete:
		return admit
	case o.rejoining && !o.rewound && !o.restored:
		return await
	case !o.named && o.Open: // a fence waits for the receiver, which may wait for the replay
		return unblock
	case !o.named:
		return rest
	case o.diverged || o.orphaned:
		return decideCut(o)
	case o.misled:
		return restart
	case !o.connected:
		return connect
	}
	return decideStream(o)
}

// decideCut is decide for data that cannot follow the primary as it is.
func decideCut(o observation) step {
	switch {
	case o.diverged && !o.mayReplace: // orphaned data counts in no election
		return await
	case o.shared || o.tried.rewinds >= maxRewinds:
		return copyAgain
	case !o.Asking && (o.limited || o.delayed):
		return restart
	case !o.Asking: // pg_rewind takes the end of the replay for the end of the WAL
		return unblock
	case o.orphaned: // half of an earlier rewind is no basis for another
		return copyAgain
	}
	return rewind
}

// decideStream is decide for a replica whose relay leads to the primary.
func decideStream(o observation) step {
	failing := o.Fruitless >= maxFruitless
	switch {
	case o.Working && o.rejoining:
		return await
	case o.Working && o.onTimeline && o.renewDue:
		return renew
	case o.Working && o.onTimeline:
		return rest
	case o.Open && o.onTimeline && !failing:
		return await
	case o.limited, o.delayed && !o.established && o.stalled > followPatience:
		return restart
	case failing && o.Refusal != nil && o.Refusal.Code == stream.UndefinedFile:
		if o.restored { // the operator wants no copy, and the archive may have the file in a moment
			return await
		}
		return copyAgain
	case failing && o.stalled > followPatience && o.tried.restarts == 0:
		return restart
	case failing && o.stalled > followPatience:
		return copyAgain
	case o.Asking && !o.Open:
		return await
	}
	return unblock
}
