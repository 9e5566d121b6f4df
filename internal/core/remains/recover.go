// Package remains reads the durable state of a node whose cluster has lost its majority, and makes a new cluster of it.
package remains

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Remains are the durable state of a stopped node whose cluster has lost its majority.
type Remains struct {
	Local        protocol.NodeID
	Identity     directory.Identity
	SaveIdentity func(directory.Identity) error
	Stores       consensus.Stores  // Epoch is the highest one that the floor and the database have
	Position     protocol.Position // of the database; zero if unknown
}

// Survey is what remains have.
type Survey struct {
	Node  protocol.NodeID `json:"node"`
	Term  uint64          `json:"term"`
	Index uint64          `json:"index"` // of the last entry of Raft's log
	// LogTerm is the term of that entry. An acknowledged command that this log lacks has a later
	// term, or the same term and a higher index.
	LogTerm uint64            `json:"log_term"`
	Epoch   protocol.Epoch    `json:"epoch"` // of the last primary that the log has
	Voters  []protocol.NodeID `json:"voters"`
	Cluster string            `json:"cluster,omitempty"` // its identity
	// Shards are assigned to other nodes, and lose their assignment with them.
	Shards []fsm.Shard `json:"shards,omitempty"`

	Side   custody.Side `json:"-"`
	State  *fsm.State   `json:"-"` // after the whole log
	Former bool         `json:"-"` // the recovery goes on with the FormerDatabase

	servers []raft.Server
}

// FormerDatabase returns what the cluster's database was before the last upgrade, nil if no upgrade has made it.
func (s Survey) FormerDatabase() *custody.Database {
	o, now := metadata.LastUpgrade(s.State), metadata.Facts(s.State, metadata.AllEpochs, time.Now()).Database
	if !o.Replaces() || now == nil || now.ID != o.New {
		return nil
	}
	return &custody.Database{ID: o.Old, Since: now.Since}
}

// Survey reads the remains and changes nothing.
func (r Remains) Survey() (Survey, error) {
	s, err := r.Replay()
	switch {
	case err != nil:
		return s, err
	case !slices.ContainsFunc(s.servers, func(m raft.Server) bool { return m.ID == consensus.ServerID(r.Local) }):
		if len(s.servers) == 0 {
			return s, fmt.Errorf("node %s is no member of any cluster with this directory, so it has nothing to recover. "+
				"To keep its database, let a new cluster adopt it: see docs/runbooks/lost-quorum.md", r.Local)
		}
		return s, fmt.Errorf("node %s is no member of the cluster, whose voters are %s", r.Local,
			protocol.ListNodes(s.Voters))
	case slices.ContainsFunc(s.State.Rules().Witnesses, func(m fsm.NodeMark) bool { return m.NodeID == r.Local }):
		return s, fmt.Errorf("node %s is a witness, and has no data", r.Local)
	}
	s.Shards = slices.DeleteFunc(s.State.Shards(), func(shard fsm.Shard) bool { return shard.NodeID == r.Local })
	return s, nil
}

// Replay applies the whole log, committed or not.
func (r Remains) Replay() (s Survey, err error) {
	s.Node = r.Local
	if s.Term, s.Index, err = r.Stores.Progress(); err != nil {
		return s, err
	}
	state, from := fsm.New(nil), uint64(0)
	snapshots, err := r.Stores.Snapshots.List()
	if err != nil {
		return s, err
	}
	if len(snapshots) > 0 {
		meta, data, err := r.Stores.Snapshots.Open(snapshots[0].ID)
		if err != nil {
			return s, err
		}
		if err := state.Restore(data); err != nil {
			return s, err
		}
		from, s.LogTerm, s.servers = meta.Index, meta.Term, meta.Configuration.Servers
	}
	first, err := r.Stores.Log.FirstIndex()
	if err != nil {
		return s, err
	}
	for i := max(from+1, first); first > 0 && i <= s.Index; i++ {
		var entry raft.Log
		if err := r.Stores.Log.GetLog(i, &entry); err != nil {
			return s, fmt.Errorf("entry %d: %w", i, err)
		}
		if err := failstop.CheckEntries(&entry); err != nil {
			return s, err
		}
		s.LogTerm = entry.Term
		switch entry.Type {
		case raft.LogCommand:
			if failed, is := state.Apply(&entry).(error); is {
				return s, failed
			}
		case raft.LogConfiguration:
			s.servers = raft.DecodeConfiguration(entry.Data).Servers
		}
	}
	state.Read(func(now *fsm.State) { s.State = now })
	s.Epoch = metadata.LastFork(s.State).Epoch
	for _, server := range s.servers {
		if server.Suffrage == raft.Voter {
			s.Voters = append(s.Voters, consensus.ParseServerID(server.ID))
		}
	}
	slices.Sort(s.Voters)
	committed, _ := metadata.Read[string](s.State, metadata.ClusterKey)
	s.Cluster, s.Side = cmp.Or(r.Identity.ClusterID(), committed), r.Identity.Side()
	recovery, _ := metadata.Read[custody.Recovery](s.State, metadata.RecoveryKey)
	if recovery.Index > s.Side.Recovery.Index {
		s.Side.Recovery = recovery
	}
	return s, nil
}

// Addresses returns the HA addresses at which the other voters may be, the latest first. configured are those of the
// settings, by node ID from 1.
//
// Raft keeps the address that a node had when it joined. A node that has moved registers its database at the new one.
func (s Survey) Addresses(configured []string) map[protocol.NodeID][]string {
	all := map[protocol.NodeID][]string{}
	for _, server := range s.servers {
		id, first := consensus.ParseServerID(server.ID), string(server.Address)
		if server.Suffrage != raft.Voter || id == s.Node {
			continue
		}
		var known []string
		if m, registered := s.State.Member(id); registered {
			host, _, err := net.SplitHostPort(m.Address)
			_, port, portErr := net.SplitHostPort(first)
			if err == nil && portErr == nil {
				known = append(known, net.JoinHostPort(host, port))
			}
		}
		if uint64(id) <= uint64(len(configured)) {
			known = append(known, configured[id-1])
		}
		for _, address := range append(known, first) {
			if !slices.Contains(all[id], address) {
				all[id] = append(all[id], address)
			}
		}
	}
	return all
}

// Empty asks running nodes for their identity, and returns those whose state directory is empty. They have no vote:
// see admission. silent has the reasons why others did not answer; they may have state.
func (s Survey) Empty(ctx context.Context, nodes failover.Peers, running []protocol.NodeID) (
	empty []protocol.NodeID, silent map[protocol.NodeID]error) {
	ctx, cancel := context.WithTimeout(ctx, pace.Near.Work()) // nothing is measured, and they may be far
	defer cancel()
	answers, silent := peers.AskEach(protocol.NoNode, running, func(id protocol.NodeID) (peers.Introduction, error) {
		return peers.AskIntroduction(ctx, nodes, id)
	})
	accepted := map[string]bool{} // directories that the cluster has given a vote, or is about to
	for _, c := range s.State.MemberChanges() {
		accepted[c.Identity] = true
	}
	for _, other := range answers {
		for _, seat := range other.Seats {
			accepted[seat.Identity] = true
		}
	}
	for _, id := range running {
		other, answered := answers[id]
		if answered && other.ID != "" && !other.Joined && other.Founders == nil && !accepted[other.ID] ||
			custody.Strangers(s.Cluster, other.ClusterID()) {
			empty = append(empty, id)
		}
	}
	return empty, silent
}

// Recover makes the remains a cluster of one node. All others are removed from it, as by
// Members.Remove. They stop taking part in the old cluster as soon as one of them hears of this one.
//
// The order of the writes is such that the remains can be recovered again after a crash.
func (r Remains) Recover(s Survey, mark fsm.Mark) error {
	term := max(s.Term, uint64(r.Stores.Epoch)) + custody.RecoveryEpochs
	removed := s.Members()
	changes := []fsm.MemberChange{
		{NodeID: r.Local, Identity: r.Identity.ID, Address: removed[r.Local], Removed: true, Mark: mark}}
	for _, m := range s.State.Members() {
		removed[m.NodeID] = ""
	}
	for _, c := range metadata.LostMembers(s.State) {
		removed[c.NodeID] = ""
	}
	delete(removed, r.Local)
	for _, id := range slices.Sorted(maps.Keys(removed)) {
		changes = append(changes, fsm.MemberChange{NodeID: id, Removed: true, Mark: mark})
	}
	recovery := custody.Recovery{Node: r.Local, At: mark.At, Epoch: protocol.Epoch(term),
		Index: max(s.Index, r.Identity.Pledged.Index) + custody.RecoveryEntries}.After(s.Side.Recovery)
	// If the node has the new version after all, its promotion commits that.
	s.Former = s.FormerDatabase() != nil && metadata.LastUpgrade(s.State).MayLack(r.Local, r.Position)
	next, err := s.Refound(recovery, fsm.Permit{NodeID: r.Local, Position: r.Position, Mark: mark}, changes)
	if err != nil {
		return err
	}

	identity := r.Identity
	identity.Since, identity.Dismissed = next.Index, nil
	if err := r.SaveIdentity(identity); err != nil {
		return err
	}
	if err := r.Stores.Replace(next.Index, term, next.Members, next.State.WriteSnapshot); err != nil {
		return err
	}
	identity.Recovered(recovery) // last, because it makes other nodes stop. After a crash the node takes it from the state
	return r.SaveIdentity(identity)
}

// Refounded is the snapshot with which a recovered cluster begins.
type Refounded struct {
	State   *fsm.State
	Index   uint64
	Members raft.Configuration
}

// Refound returns the state after a recovery. changes has every member, and the permit names the next primary.
func (s Survey) Refound(recovery custody.Recovery, permit fsm.Permit, changes []fsm.MemberChange) (Refounded, error) {
	next := Refounded{State: s.State.Clone(), Index: recovery.Index}
	var failed error
	apply := func(c command.KvWrite, err error) {
		if next.Index++; err == nil {
			err = next.State.Apply(next.Index, uint64(recovery.Epoch), c).Err()
		}
		failed = cmp.Or(failed, err)
	}
	permit.After = s.Epoch
	apply(fsm.PermitCommand(permit))
	apply(metadata.Command(metadata.RecoveryKey, recovery))
	apply(fsm.EndMaintenanceCommand(permit.NodeID), nil)
	apply(fsm.NoWriteSetCommand(), nil)
	if o, undone := metadata.LastUpgrade(s.State).AfterRecovery(s.Former); undone {
		apply(metadata.Command(metadata.UpgradeKey, o))
	}
	if s.Former {
		apply(metadata.DatabaseCommand(s.Epoch, *s.FormerDatabase()))
	}
	if timing, revision := s.State.Timing(); revision != 0 { // a node that returns may have adopted a later revision
		timing.Ordered = metadata.Ordered(timing, revision)
		apply(fsm.TimingCommand(metadata.Anew(timing, timing)))
	}
	for _, c := range changes {
		apply(fsm.MemberChangeCommand(c))
		server := raft.Server{ID: consensus.ServerID(c.NodeID), Address: raft.ServerAddress(c.Address)}
		if c.Replica {
			server.Suffrage = raft.Nonvoter
		}
		if c.Identity != "" {
			next.Members.Servers = append(next.Members.Servers, server)
		}
	}
	return next, failed
}

// Members returns the HA addresses of the nodes that are members, or are about to be.
func (s Survey) Members() map[protocol.NodeID]string {
	all := map[protocol.NodeID]string{}
	for _, c := range s.State.MemberChanges() {
		if c.Identity != "" {
			all[c.NodeID] = c.Address
		}
	}
	for _, server := range s.servers {
		all[consensus.ParseServerID(server.ID)] = string(server.Address)
	}
	return all
}
