package decide

import (
	"fmt"
)

const (
	// WaySetting is a setting of PostgreSQL that chooses between the ways of the WAL.
	WaySetting = "aiondb_ha.stream"
	// The ways, which are also the values of WaySetting. A replica tries DirectWay unless that has another value.
	DirectWay, RelayWay = "direct", "relay"
)

// The steps that change the way of the WAL.
const (
	GoDirect Step = "move to a direct stream"
	GoBack   Step = "return to the relay"
	FallBack Step = "give up a direct stream that does not work"
)

// WayState is all that decides which way a replica's WAL takes.
type WayState struct {
	Progress
	Impossible error  // why this node can have no direct stream
	Setting    string // the value of WaySetting

	Counted bool // the data is complete, and on the timeline of the primary
	Settled bool // a quorum has had that timeline for a while
	Delayed bool // the replica replays late on purpose
	KeepsUp bool // it has replayed the WAL that it had a moment ago
	OnDisk  bool // its receiver waits for the disk
	// Outdated means that the direct stream began before a change of the password. Such streams begin again in turn,
	// when that costs no wait for the replay.
	Outdated bool

	// Repeated is how many bytes of the last WAL file a direct stream would send again, and Managed how many the last one
	// had sent when it was given up for that. Both are 0 unless the link is known to be so slow.
	Repeated, Managed uint64
	Idle              bool // no WAL has arrived for a while

	Failure string // of the last move or direct stream, if the next attempt is not due
}

// Way returns the next step, and why the replica uses the relay afterwards, unless it moves or stays direct.
//
// After the end of a receiver, PostgreSQL starts the next one only when it has replayed all WAL. So a replica that
// lags keeps the stream that works.
func Way(o WayState) (_ Step, reason string) {
	keepRelay := o.Setting != "" && o.Setting != DirectWay
	if keepRelay {
		reason = fmt.Sprintf("%s is %.40q", WaySetting, o.Setting)
	}
	switch {
	case o.Direct && StandsStill(o.Progress) && !o.OnDisk:
		return FallBack, "the direct stream stood still"
	case o.Direct && keepRelay && o.KeepsUp && o.Failure == "":
		return GoBack, reason
	case o.Direct && o.Outdated && !o.Delayed && o.KeepsUp && o.Failure == "":
		return GoBack, "the secret has changed, and the replica will move again"
	case o.Direct:
		return Rest, ""
	case o.Impossible != nil:
		return Rest, o.Impossible.Error()
	case keepRelay:
		return Rest, reason
	case o.Repeated > o.Managed/2 && !o.Idle:
		return Rest, "a direct stream took too long to catch up, so the replica moves when the next WAL file begins"
	case o.Failure != "":
		return Rest, o.Failure
	case !o.Working || !o.Counted || !o.Settled:
		return Rest, "each stream begins there, and moves when it has worked for a moment"
	case o.Delayed:
		return Rest, "the replay is delayed, and would have to catch up for a move"
	case !o.KeepsUp:
		return Rest, "the replay has to catch up before a move"
	}
	return GoDirect, ""
}
