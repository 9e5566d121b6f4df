package decide

// promoteStarts is how many servers a promotion tries. A server ends when it meets higher limits in the WAL.
const promoteStarts = 3

// The steps that only a promotion takes.
const (
	StopServer Step = "stop"    // stop a replica that needs other settings or files
	Promote    Step = "promote" // tell the server to promote itself
	GiveUp     Step = "give up"
	Abandon    Step = "abandon" // leave the role to another node, because the server hangs
)

// PromotionState is all that decides the next step of a promotion.
type PromotionState struct {
	Running bool
	Unfit   bool // it counts by another quorum, has lowered limits or slots to hold, or knows an empty timeline
	Ready   bool // it accepts connections
	Asking  bool // it asks for WAL, so it has replayed all that it has
	Told    bool // it was told to promote itself
	Primary bool // it has promoted itself
	Stuck   bool // the process that replays WAL has long done nothing

	Failures int  // servers that have ended, or have not started, in this promotion
	Standby  bool // the next server would start as a replica without help, so none has begun the new timeline
}

// Promotion returns the next step of a promotion. It returns Rest when the server is primary.
func Promotion(o PromotionState) Step {
	switch {
	case !o.Running && (o.Failures >= promoteStarts || o.Failures > 0 && !o.Standby):
		return GiveUp
	case !o.Running:
		return Start
	case o.Unfit:
		return StopServer
	case o.Told && o.Primary && o.Ready:
		return Rest
	case !o.Told && (o.Ready || o.Asking): // earlier, it would take a reserved timeline for its target
		return Promote
	case o.Stuck:
		return Abandon
	}
	return Await
}
