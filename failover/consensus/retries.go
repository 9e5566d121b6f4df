package consensus

import (
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// reportedFailures is how many failures in a row Raft gets to see and log. It then waits 160 ms.
	reportedFailures = 6
	// repeatEvery is the pause before a failed request is sent again.
	repeatEvery = pace.PatienceBrief
	// repeatPerMB lengthens that pause for a snapshot, so that useless transfers do not fill the link.
	repeatPerMB = 100 * time.Millisecond
)

// retries counts the replications to each node that have failed in a row, as Raft does.
//
// A node can answer heartbeats and refuse entries or snapshots, for example while its disk is full. Raft's wait between
// two attempts would grow to 10 s. A cluster that needs this node would stand still for that long after the repair. So
// after a few failures Transport repeats the request itself.
type retries struct {
	mu    sync.Mutex
	nodes map[raft.ServerID]failures
}

// failures is the number of failures in a row in a term.
type failures struct {
	term  uint64
	count int
}

// reset records that a replication has not failed.
func (r *retries) reset(id raft.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.nodes, id)
}

// add records a failure, and returns how many there have been in a row.
func (r *retries) add(id raft.ServerID, term uint64) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.nodes[id]
	if f.term != term {
		f = failures{term: term}
	}
	f.count++
	r.nodes[id] = f
	return f.count
}

// attempt is a replication that can be repeated.
type attempt struct {
	id      raft.ServerID
	target  raft.ServerAddress
	term    uint64
	pause   time.Duration // from a failure to the next send
	send    func() error
	refused func() bool // the node has answered the last send, and could not store its data
	prepare func() bool // is called before each further send; false: Raft must make a new request
}

// persist sends a request until it no longer fails, or until Raft has to learn of its failure.
func (r *replication) persist(a attempt) error {
	for {
		err := a.send()
		if err == nil && !a.refused() {
			r.retries.reset(a.id)
			return nil
		}
		failed, next := r.retries.add(a.id, a.term), time.Now().Add(a.pause)
		if err != nil {
			r.awaitReturn(a.id, a.term)
		}
		if failed <= reportedFailures || !r.awaitRepeat(a, next) || !a.prepare() {
			return err
		}
	}
}

// awaitRepeat waits until next. It returns false as soon as this leader no longer replicates to the attempt's address.
func (r *replication) awaitRepeat(a attempt, next time.Time) bool {
	for r.replicatesTo(a.id, a.term) && r.isAt(a.id, a.target) {
		if !time.Now().Before(next) {
			return true
		}
		select {
		case <-time.After(min(pace.Tick, time.Until(next))):
		case <-r.done:
			return false
		}
	}
	return false
}

// isAt reports whether Raft's latest configuration has a node at an address.
func (r *replication) isAt(id raft.ServerID, address raft.ServerAddress) bool {
	future := r.current().GetConfiguration()
	return future.Error() == nil && slices.ContainsFunc(future.Configuration().Servers,
		func(s raft.Server) bool { return s.ID == id && s.Address == address })
}

// replicate sends entries. Once they have left the log it gives up, because the node may accept a snapshot instead.
func (r *replication) replicate(id raft.ServerID, target raft.ServerAddress,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return r.persist(attempt{id: id, target: target, term: args.Term, pause: repeatEvery,
		send: func() error { return r.appendEntries(id, target, args, resp) },
		// A node whose log does not match sets NoRetryBackoff.
		refused: func() bool { return !resp.Success && !resp.NoRetryBackoff && resp.Term <= args.Term },
		prepare: func() bool {
			first, err := r.log.FirstIndex()
			return err == nil && first <= args.PrevLogEntry+1
		}})
}

// replicateSnapshot sends a snapshot, and after a failure the newest one of store. Raft concludes from a success that
// the node has everything in args, which a newer snapshot contains.
func (r *replication) replicateSnapshot(id raft.ServerID, target raft.ServerAddress, args raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader, store raft.SnapshotStore) error {
	snapshot := io.NopCloser(data) // Raft closes the first one
	return r.persist(attempt{id: id, target: target, term: args.Term,
		pause: min(repeatEvery+time.Duration(args.Size>>20)*repeatPerMB, pace.Retry.Most),
		send: func() error {
			defer snapshot.Close()
			end := r.catchUps.begin(id, &args)
			err := r.sendSnapshot(id, target, &args, resp, snapshot)
			end(err == nil && resp.Success)
			return err
		},
		refused: func() bool { return !resp.Success && resp.Term <= args.Term },
		prepare: func() bool {
			snapshot = openNewest(store, &args)
			return snapshot != nil
		}})
}

// openNewest opens the newest snapshot, and changes request to describe it. It returns nil if that fails, or if the
// snapshot is older than that of the request.
func openNewest(store raft.SnapshotStore, request *raft.InstallSnapshotRequest) io.ReadCloser {
	all, err := store.List()
	if err != nil || len(all) == 0 || all[0].Index < request.LastLogIndex {
		return nil
	}
	meta, data, err := store.Open(all[0].ID)
	if err != nil {
		return nil
	}
	request.SnapshotVersion, request.Size = meta.Version, meta.Size
	request.LastLogIndex, request.LastLogTerm = meta.Index, meta.Term
	request.Configuration = raft.EncodeConfiguration(meta.Configuration)
	request.ConfigurationIndex = meta.ConfigurationIndex
	return data
}
