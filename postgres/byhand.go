package postgres

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// followedFile has the last epoch of which this node has received records. It never writes that timeline.
	followedFile = "followed"
	// signalFile has the change time of the standbyFile with which the node has last started a replica.
	signalFile = "signal"
)

// The reasons for which data is foreign after a change by hand.
const (
	resetByHand    = "its WAL has a gap, from pg_resetwal or from wal_level = minimal"
	forkedByHand   = "somebody has run it as a primary without its node, and clients may have written to it"
	restoredByHand = "somebody has run it without its node, and the node's last record is no longer in its WAL, " +
		"as after a restore or pg_resetwal"
)

// noteChangesByHand finds out whether somebody has written WAL without the node. On a replica, such WAL
// claims positions at which the cluster has other records, and would win an election. On a former primary it may
// have commits that were acknowledged without a quorum.
func (st *store) noteChangesByHand(ctx context.Context) error {
	if st.look().origin.Foreign != "" {
		return nil
	}
	control, unreadable := wal.ReadControlHead(st.path(dataDir))
	if unreadable != nil {
		return nil //nolint:nilerr // such data has no position, and the follower reports it
	}
	if fields, _ := st.control(ctx, st.path(dataDir)); fields["wal_level setting"] == "minimal" {
		return st.markForeign(resetByHand)
	}
	var led wal.Mark
	var followed protocol.Epoch
	var signaled int64
	err := errors.Join(st.load(ledFile, &led), st.load(followedFile, &followed), st.load(signalFile, &signaled))
	if err != nil {
		return err
	}
	// A new copy has the control file of its primary, and adopted data was written without a node.
	justAdopted := led.Timeline+followed == 0 && (st.look().origin.From != "" || !files.Exists(st.path(limitsFile)))
	// A later start as a replica hides the state, but the server has needed another signal file for that.
	hidden := st.startedByHand() && signaled != 0 && signaled != st.signalTime()
	wasPrimary := control.State == wal.ShutDown || control.State == wal.InProduction || hidden
	if !wasPrimary || files.Exists(st.dataPath(labelFile)) || justAdopted {
		return nil
	}
	switch end, err := st.wal.End(); {
	case err == nil && end.Timeline == led.Timeline:
		return st.noteContinuation(led, end)
	case err == nil && end.Timeline == followed, st.startedByHand():
		return st.markForeign(forkedByHand)
	}
	return nil // the follower reports WAL that cannot be read
}

// noteContinuation is noteChangesByHand for WAL that ends on this node's own timeline. Its position says what it
// has only if it continues what the node wrote.
func (st *store) noteContinuation(led wal.Mark, end wal.End) error {
	switch kept, reset, err := st.wal.Since(led); {
	case err != nil:
		return err
	case reset:
		return st.markForeign(resetByHand)
	case !st.startedByHand():
		return nil
	case !kept:
		return st.markForeign(restoredByHand)
	}
	st.cfg.Logger.Warn("somebody has run PostgreSQL without its node; the node adopts that WAL, and never rewinds it")
	return st.editOrigin(func(o *origin) { o.Adopted = end.Position })
}

// markForeign records for good that the data belongs to no timeline of the cluster.
func (st *store) markForeign(reason string) error {
	st.cfg.Logger.Error(st.keeps(reason))
	return st.editOrigin(func(o *origin) { o.Foreign = reason })
}

// startedByHand reports whether the last postmaster had another command line than a node's.
func (st *store) startedByHand() bool {
	options, _ := os.ReadFile(st.dataPath("postmaster.opts")) // new data has none, and a crash may cut it short
	return strings.HasSuffix(string(options), "\n") && !strings.Contains(string(options), `"primary_conninfo=`)
}

// signalTime returns when the standbyFile was created or renamed, or 0 if there is none.
func (s *server) signalTime() int64 {
	var file unix.Stat_t
	if unix.Stat(s.dataPath(standbyFile), &file) != nil {
		return 0
	}
	return file.Ctim.Nano()
}

const (
	// ledFile has the last mark of this node as a primary with a quorum. No other node writes that timeline.
	ledFile = "led"
	// markEvery is how often a primary renews that file while its WAL grows.
	markEvery = time.Second
)

// keepMarking renews the ledFile until a primacy has ended.
func (db *DB) keepMarking(p *primacy) {
	for last, warned := false, false; !last; _ = sleep(p.current, markEvery) {
		last = p.current.Err() != nil
		mark := tenure{Mark: db.store.wal.Mark(), Confirmed: db.monitor.confirmedIn(p)}
		if mark.Timeline != p.Epoch {
			continue
		}
		if err := db.server.save(ledFile, mark); err != nil && !warned {
			warned = true
			db.log.Warn("cannot record how far this primary has written", "error", err)
		}
	}
}
