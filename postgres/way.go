package postgres

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

const (
	// waySetting is a setting of PostgreSQL that chooses between the ways of the WAL.
	waySetting = "aiondb_ha.stream"
	// The ways, which are also the values of waySetting. A replica tries directWay unless that has another value.
	directWay, relayWay = "direct", "relay"

	// moveAfter is how long a quorum must have had a timeline before replicas move. That spares a failover the load.
	moveAfter = 2 * time.Second
	// moveRetryMin and moveRetryMax bound the time from a failed move to the next attempt. It doubles.
	moveRetryMin, moveRetryMax = time.Second, time.Minute
	// steadyDirect is how long a direct stream must last for its end not to count as a failed move.
	steadyDirect = time.Minute
	// wayTurn is the time from one replica to the next when all of them have to move.
	wayTurn = time.Second
	// cheapMove is how much of its last WAL file a replica may have to receive again while commits wait for it.
	cheapMove = 4 << 20
)

// The steps that change the way of the WAL.
const (
	goDirect step = "move to a direct stream"
	goBack   step = "return to the relay"
	fallBack step = "give up a direct stream that does not work"
)

// wayState is all that decides which way a replica's WAL takes.
type wayState struct {
	stream.Progress
	impossible error  // why this node can have no direct stream
	setting    string // the value of waySetting
	turn       bool   // since the setting has had that value, the replicas before this one have had their time

	counted bool // the data is complete, and on the timeline of the primary
	settled bool // a quorum has had that timeline for moveAfter, and for the turns of the replicas before this one
	delayed bool // the replica replays late on purpose
	keepsUp bool // it has replayed the WAL that it had a moment ago
	onDisk  bool // its receiver waits for the disk

	failure string // of the last move or direct stream, if the next attempt is not due
}

// chooseWay returns the next step, and why the replica uses the relay afterwards, unless it moves or stays direct.
//
// After the end of a receiver, PostgreSQL starts the next one only when it has replayed all WAL. So a replica that
// lags keeps the stream that works.
func chooseWay(o wayState) (_ step, reason string) {
	keepRelay := o.setting != "" && o.setting != directWay
	if keepRelay {
		reason = fmt.Sprintf("%s is %.40q", waySetting, o.setting)
	}
	switch {
	case o.Direct && o.Behind >= stream.StandstillAfter && !o.onDisk:
		return fallBack, "the direct stream stood still"
	case o.Direct && keepRelay && o.keepsUp && o.turn:
		return goBack, reason
	case o.Direct:
		return rest, ""
	case o.impossible != nil:
		return rest, o.impossible.Error()
	case keepRelay:
		return rest, reason
	case o.failure != "":
		return rest, o.failure
	case !o.Working || !o.counted || !o.settled:
		return rest, "each stream begins there, and moves when it has worked for a moment"
	case o.delayed:
		return rest, "the replay is delayed, and would have to catch up for a move"
	case !o.keepsUp:
		return rest, "the replay has to catch up before a move"
	}
	return goDirect, ""
}
