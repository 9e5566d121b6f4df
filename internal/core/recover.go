package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// recoveryEpochs is how far a recovery raises the epoch. The nodes that are given up may still
	// elect primaries, and their epochs must be lower.
	recoveryEpochs = 1000
	// recoveryEntries is the same for the indexes of Raft's log, and so for revisions.
	recoveryEntries = 1 << 20
)

// Remains are the durable state of a stopped node whose cluster has lost its majority.
type Remains struct {
	Local        protocol.NodeID
	Identity     Identity
	SaveIdentity func(Identity) error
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

	side    custody.Side
	state   *fsm.State
	servers []raft.Server
}

// Survey reads the remains and changes nothing.
func (r Remains) Survey() (Survey, error) {
	s, err := r.replay()
	switch {
	case err != nil:
		return s, err
	case !slices.ContainsFunc(s.servers, func(m raft.Server) bool { return m.ID == consensus.ServerID(r.Local) }):
		return s, fmt.Errorf("node %s is no member of the cluster, whose voters are %s", r.Local,
			protocol.ListNodes(s.Voters))
	case slices.ContainsFunc(s.state.Rules().Witnesses, func(m fsm.NodeMark) bool { return m.NodeID == r.Local }):
		return s, fmt.Errorf("node %s is a witness, and has no data", r.Local)
	}
	s.Shards = slices.DeleteFunc(s.state.Shards(), func(shard fsm.Shard) bool { return shard.NodeID == r.Local })
	return s, nil
}

// replay applies the whole log, committed or not.
func (r Remains) replay() (s Survey, err error) {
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
	state.Read(func(now *fsm.State) { s.state = now })
	s.Epoch = lastFork(s.state).Epoch
	for _, server := range s.servers {
		if server.Suffrage == raft.Voter {
			s.Voters = append(s.Voters, consensus.ParseServerID(server.ID))
		}
	}
	slices.Sort(s.Voters)
	committed, _ := readFact[string](s.state, clusterKey)
	s.Cluster, s.side = cmp.Or(r.Identity.ClusterID(), committed), r.Identity.side()
	if recovery, _ := readFact[custody.Recovery](s.state, recoveryKey); recovery.Index > s.side.Recovery.Index {
		s.side.Recovery = recovery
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
		if m, registered := s.state.Member(id); registered {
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
func (s Survey) Empty(ctx context.Context, peers failover.Peers, running []protocol.NodeID) (
	empty []protocol.NodeID, silent map[protocol.NodeID]error) {
	ctx, cancel := context.WithTimeout(ctx, pace.Near.Work()) // nothing is measured, and they may be far
	defer cancel()
	answers, silent := askAll(protocol.NoNode, running, func(id protocol.NodeID) (introduction, error) {
		return askIdentity(ctx, peers, id)
	})
	accepted := map[string]bool{} // directories that the cluster has given a vote, or is about to
	for _, c := range s.state.MemberChanges() {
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
	term := max(s.Term, uint64(r.Stores.Epoch)) + recoveryEpochs
	state, index := s.state.Clone(), s.Index+recoveryEntries
	address := raft.ServerAddress("")
	removed := map[protocol.NodeID]bool{}
	for _, server := range s.servers {
		id := consensus.ParseServerID(server.ID)
		if removed[id] = true; id == r.Local {
			address = server.Address
		}
	}
	for _, m := range state.Members() {
		removed[m.NodeID] = true
	}
	delete(removed, r.Local)
	permit, err := fsm.PermitCommand(fsm.Permit{NodeID: r.Local, After: s.Epoch, Position: r.Position, Mark: mark})
	if err != nil {
		return err
	}
	recovery := custody.Recovery{Node: r.Local, At: mark.At, Epoch: protocol.Epoch(term), Index: index}.
		After(s.side.Recovery)
	recovered, err := factCommand(recoveryKey, recovery)
	if err != nil {
		return err
	}
	commands := []command.Command{permit, recovered, fsm.EndMaintenanceCommand(r.Local), fsm.NoWriteSetCommand()}
	changes := []fsm.MemberChange{
		{NodeID: r.Local, Identity: r.Identity.ID, Address: string(address), Removed: true, Mark: mark}}
	for id := range removed {
		changes = append(changes, fsm.MemberChange{NodeID: id, Removed: true, Mark: mark})
	}
	for _, c := range changes {
		write, err := fsm.MemberChangeCommand(c)
		if err != nil {
			return err
		}
		commands = append(commands, write)
	}
	for _, c := range commands {
		index++
		if result := state.Apply(index, term, c); result.Refused != "" {
			return errors.New(result.Refused)
		}
	}

	identity := r.Identity
	identity.Since, identity.Dismissed = index, nil
	if err := r.SaveIdentity(identity); err != nil {
		return err
	}
	voters := raft.Configuration{Servers: []raft.Server{{ID: consensus.ServerID(r.Local), Address: address}}}
	if err := r.Stores.Replace(index, term, voters, state.WriteSnapshot); err != nil {
		return err
	}
	identity.Recovery = recovery // last, because it makes other nodes stop. After a crash the node takes it from the state
	return r.SaveIdentity(identity)
}
