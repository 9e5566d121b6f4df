package postgres

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// replayPatience is how long the replay may stand still without a known cause before the server is restarted, or
// its promotion abandoned. Tests change it.
var replayPatience = 20 * time.Second

// replayCause has a row if the replay waits for something that an operator or a client has chosen.
const replayCause = `SELECT 1 FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'
	AND (wait_event IN ('RecoveryPause', 'RecoveryApplyDelay') OR ` + replayWaits + `)`

// replayWatch notices a replay that has WAL and does nothing with it. One record can take hours, as for the copy of a
// database. So the watch counts the work of the process that replays, not records.
type replayWatch struct {
	replayed protocol.LSN
	work     string // see process.ReplayWork
	looked   time.Time
	still    time.Duration
}

// observe takes how far the server has replayed, and whether it has more WAL. It calls work and excused only while the
// replay lags and does not move.
func (w *replayWatch) observe(now time.Time, replayed protocol.LSN, lags bool, work func() string,
	excused func() bool) {
	if !lags || replayed != w.replayed {
		*w = replayWatch{replayed: replayed, looked: now}
		return
	}
	since := now.Sub(w.looked)
	if since < time.Second {
		return
	}
	before := w.work
	w.work, w.looked = work(), now
	if w.still += min(since, 2*time.Second); w.work == "" || w.work != before || excused() { // the node may have slept
		w.still = 0
	}
}
