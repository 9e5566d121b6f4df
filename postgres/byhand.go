package postgres

import (
	"context"
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// ledFile has the last epoch in which this node was primary with a quorum. No other node writes that timeline.
	ledFile = "led"
	// followedFile has the last epoch of which this node has received records. It never writes that timeline.
	followedFile = "followed"
	// signalFile has the change time of the standbyFile with which the node has last started a replica.
	signalFile = "signal"
)

// noteChangesByHand finds out whether somebody has written WAL without the node. On a replica, such WAL
// claims positions at which the cluster has other records, and would win an election. On a former primary it may
// have commits that were acknowledged without a quorum.
func (st *store) noteChangesByHand(ctx context.Context) error {
	if st.look().origin.Foreign != "" {
		return nil
	}
	foreign := func(reason string) error {
		st.cfg.Logger.Error(st.keeps(reason))
		return st.editOrigin(func(o *origin) { o.Foreign = reason })
	}
	// The start of the server reports a control file that cannot be read.
	if fields, _ := st.control(ctx, st.path(dataDir)); fields["wal_level setting"] == "minimal" {
		return foreign("its WAL has a gap, from pg_resetwal or from wal_level = minimal")
	}
	var led, followed protocol.Epoch
	var signaled int64
	control, err := readControlHead(st.path(dataDir))
	err = errors.Join(err, st.load(ledFile, &led), st.load(followedFile, &followed), st.load(signalFile, &signaled))
	if err != nil {
		return err
	}
	// A new copy has the control file of its primary, and adopted data was written without a node.
	justAdopted := led+followed == 0 && (st.look().origin.From != "" || !exists(st.path(limitsFile)))
	// A later start as a replica hides the state, but the server has needed another signal file for that.
	hidden := st.startedByHand() && signaled != 0 && signaled != st.signalTime()
	wasPrimary := control.state == shutDown || control.state == inProduction || hidden
	if !wasPrimary || exists(st.dataPath(labelFile)) || justAdopted {
		return nil
	}
	end, err := st.wal.end()
	switch byHand := st.startedByHand(); {
	case err == nil && end.Timeline == followed, byHand && end.Timeline != led:
		return foreign("somebody has run it as a primary without its node, and clients may have written to it")
	case byHand:
		st.cfg.Logger.Warn("somebody has run PostgreSQL without its node; the node adopts that WAL, and never rewinds it")
		return st.editOrigin(func(o *origin) { o.Adopted = end.Position })
	}
	return nil // the follower reports WAL that cannot be read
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
