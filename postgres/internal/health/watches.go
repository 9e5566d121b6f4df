package health

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// walWriters has a row if a process writes or syncs WAL, or waits for one that does.
	walWriters = `SELECT 1 FROM pg_stat_get_activity(NULL) WHERE wait_event ~* '^wal(init)?(write|sync)$' LIMIT 1`
	// samplesPerLook is the number of samples from one look for such processes to the next: a second.
	samplesPerLook = int(pace.PollSlow / pace.Poll)
	// maxHungLooks is how many looks in a row may find one while no WAL is flushed. A busy disk can stall for
	// seconds. Looks are counted, not timed, because a node that was suspended has not asked.
	maxHungLooks = 5
)

// flushWatch tells a primary whose WAL does not reach its disk from an idle one. In both, the replicas have all
// flushed WAL.
type flushWatch struct {
	flushed     protocol.LSN
	still, hung int // samples with that position, and looks that found a writer
}

// observe takes how far the primary has flushed. It calls writing to ask whether a process waits for a write of WAL.
func (w *flushWatch) observe(flushed protocol.LSN, writing func() bool) {
	if flushed != w.flushed {
		*w = flushWatch{flushed: flushed}
		return
	}
	if w.still++; w.still%samplesPerLook != 0 {
		return
	}
	if w.hung++; !writing() {
		w.hung = 0
	}
}

func (w *flushWatch) hangs() bool { return w.hung >= maxHungLooks }

// ReplayPatience is how long the replay may stand still without a known cause before that is a fault. Tests change it.
var ReplayPatience = pace.Patience

// replayCause has a row if the replay waits for something that an operator or a client has chosen.
const replayCause = `SELECT 1 FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'
	AND (wait_event IN ('RecoveryPause', 'RecoveryApplyDelay') OR ` + ReplayWaits + `)`

// ReplayWatch notices a replay that has WAL and does nothing with it. One record can take hours, as for the copy of a
// database. So the watch counts the work of the process that replays, not records.
type ReplayWatch struct {
	replayed protocol.LSN
	work     string // see process.ReplayWork
	Looked   time.Time
	Still    time.Duration
}

// Observe takes how far the server has replayed, and whether it has more WAL. It calls work and excused only while the
// replay lags and does not move.
func (w *ReplayWatch) Observe(now time.Time, replayed protocol.LSN, lags bool, work func() string,
	excused func() bool) {
	if !lags || replayed != w.replayed {
		*w = ReplayWatch{replayed: replayed, Looked: now}
		return
	}
	since := now.Sub(w.Looked)
	if since < pace.PollSlow {
		return
	}
	before := w.work
	w.work, w.Looked = work(), now
	if w.Still += min(since, 2*pace.PollSlow); w.work == "" || w.work != before || excused() { // the node may have slept
		w.Still = 0
	}
}

// maxMissedPorts is how many connections to the primary's port may fail in a row before a warning appears.
const maxMissedPorts = 2

// PortWatch notices a firewall in front of a primary that works. WAL does not use the port for clients, and the
// primary's own node uses the Unix socket. Some networks never let nodes reach each other's port, so only a port that
// has accepted a connection before counts.
type PortWatch struct {
	Role     *role.State
	Monitor  *Monitor
	Warnings role.Shared[codes.List]

	opened  map[string]bool // by address
	address string          // of the last attempt
	missed  int
}

// observe takes the result of an attempt to connect, and reports whether the port has been closed.
func (w *PortWatch) observe(address string, err error) (closed bool) {
	if err == nil {
		if w.opened == nil {
			w.opened = map[string]bool{}
		}
		w.opened[address] = true
	}
	if err == nil || address != w.address {
		w.address, w.missed = address, 0
	}
	if err != nil && w.opened[address] {
		w.missed++
	}
	return w.missed >= maxMissedPorts
}

// Check connects to the primary's port while WAL arrives from that primary. It sends nothing, so PostgreSQL logs
// no error. The result is only a warning, because a rule that keeps out nodes but not clients looks the same.
func (w *PortWatch) Check(ctx context.Context) {
	now, warnings := w.Role.Look(), codes.List(nil)
	if t := now.Target; now.Primacy == nil && t.Named() && w.Monitor.Condition().Fault == "" {
		patience := pace.PatienceBrief + w.Monitor.Server.Distances.To(t.Primary).Answer()
		conn, err := (&net.Dialer{Timeout: patience}).DialContext(ctx, "tcp", t.Address)
		if err == nil {
			conn.Close()
		}
		if w.observe(t.Address, err) {
			warnings.Addf(codes.PostgresPrimaryPortClosed,
				"the primary's port for clients, %s, no longer accepts connections from this node: "+
					"if clients are locked out too, correct the firewall, or run `aiondb-ha switchover`", t.Address)
		}
	} else {
		w.missed = 0
	}
	w.Warnings.Set(warnings)
}

// minFreeBytes is the free space below which a disk counts as full. PostgreSQL extends a table by up to 512 kB.
const minFreeBytes = 1 << 20

// CheckRoom notes whether a disk of the server is full. PostgreSQL recycles its WAL files, so it runs on while no
// table can grow.
func (m *Monitor) CheckRoom(context.Context) {
	m.full.Set(cmp.Or(fullDirectory(m.Server.Dir, syscall.Statfs), fullDirectory(m.Server.Data(), syscall.Statfs)))
}

// CheckFiles notes whether the control file of a running server is gone, as after somebody has deleted or moved the
// data. PostgreSQL notices that only at a checkpoint or after a minute, and fails its clients meanwhile.
func (m *Monitor) CheckFiles(context.Context) {
	p := m.Server.Current()
	_, err := os.Stat(m.Server.DataPath("global/pg_control"))
	if !errors.Is(err, os.ErrNotExist) {
		p = nil
	}
	m.filesGone.Store(p)
}

// Starved reports whether the streams of a replica fail while its disk has no room for one more WAL file. Little room
// alone is no fault, because the server may have files to recycle.
func Starved(data string, p decide.Progress, statfs func(string, *syscall.Statfs_t) error) bool {
	if p.Working || p.Fruitless == 0 {
		return false
	}
	var fs syscall.Statfs_t
	w, err := wal.Open(data)
	return err == nil && statfs(w.Path, &fs) == nil && fs.Blocks > 0 && lacks(&fs, w.SegmentSize+minFreeBytes)
}

// Room returns the free bytes at each place that a copy of the data writes to.
func Room(home *process.Home) map[string]float64 {
	room := map[string]float64{}
	for _, dir := range append(places(home.Data()), home.Dir) {
		if fs := new(syscall.Statfs_t); syscall.Statfs(dir, fs) == nil {
			room[dir] = free(fs)
		}
	}
	return room
}

func places(data string) []string {
	tablespaces, _ := files.List(filepath.Join(data, "pg_tblspc"), "", "") // a server without data has none
	return append([]string{data, filepath.Join(data, "pg_wal")}, tablespaces...)
}

func free(fs *syscall.Statfs_t) float64 { return float64(fs.Bavail) * float64(fs.Bsize) }

// lacks reports whether a disk has no room for a new file of a size.
func lacks(fs *syscall.Statfs_t, size uint64) bool {
	return free(fs) < float64(size) || fs.Files > 0 && fs.Ffree == 0
}

// fullDirectory returns the data directory, its WAL directory or a tablespace if that has no room, otherwise "".
func fullDirectory(data string, statfs func(string, *syscall.Statfs_t) error) string {
	for _, dir := range places(data) {
		var fs syscall.Statfs_t
		if statfs(dir, &fs) != nil || fs.Blocks == 0 { // some file systems report no size
			continue
		}
		if lacks(&fs, minFreeBytes) {
			return dir
		}
	}
	return ""
}

// ReplayWaits is an SQL condition: the replay of WAL waits for a client. Locks and pinned buffers are
// ordinary kinds of waiting, but the process that replays WAL waits for them only because of a client.
// The view pg_stat_activity would itself wait for a lock on pg_authid.
const ReplayWaits = `EXISTS (SELECT 1 FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup' AND
	(wait_event LIKE 'RecoveryConflict%' OR wait_event_type IN ('Lock', 'BufferPin')))`
