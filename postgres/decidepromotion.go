package postgres

// promoteStarts is how many servers a promotion tries. A server ends when it meets higher limits in the WAL.
const promoteStarts = 3

// The steps that only a promotion takes.
const (
	stopServer step = "stop"    // stop a replica that needs other settings or files
	promote    step = "promote" // tell the server to promote itself
	giveUp     step = "give up"
	abandon    step = "abandon" // leave the role to another node, because the server hangs
)

// promotionState is all that decides the next step of a promotion.
type promotionState struct {
	running bool
	unfit   bool // it counts by another quorum, has limits that were lowered since, or knows an empty timeline
	ready   bool // it accepts connections
	asking  bool // it asks for WAL, so it has replayed all that it has
	told    bool // it was told to promote itself
	primary bool // it has promoted itself
	stuck   bool // the process that replays WAL has long done nothing

	failures int  // servers that have ended, or have not started, in this promotion
	standby  bool // the next server would start as a replica without help, so none has begun the new timeline
}

// decidePromotion returns the next step of a promotion. It returns rest when the server is primary.
func decidePromotion(o promotionState) step {
	switch {
	case !o.running && (o.failures >= promoteStarts || o.failures > 0 && !o.standby):
		return giveUp
	case !o.running:
		return start
	case o.unfit:
		return stopServer
	case o.told && o.primary && o.ready:
		return rest
	case !o.told && (o.ready || o.asking): // earlier, it would take a reserved timeline for its target
		return promote
	case o.stuck:
		return abandon
	}
	return await
}
