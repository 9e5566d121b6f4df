package findings

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// farBehind is how much of the commits a replica without a vote may lack. Bursts of writes cause less.
const farBehind = 30 * time.Second

// sites describes a pending move, and the replicas without a vote that would not save the latest commits. The texts
// have no figure that changes, so that the verdict lists each once for all nodes.
func (s Snapshot) sites() (all []Finding) {
	if m := s.Move; m != nil {
		all = Each(MovePending, protocol.NoNode,
			fmt.Sprintf("the cluster moves to the nodes %s: %s", protocol.ListNodes(m.To), m.Step))
	}
	for _, r := range s.NonVoters {
		begin := fmt.Sprintf("node %s, a replica without a vote, is ", r.Node)
		if r.Cut {
			all = append(all, advised(ReplicaCutOff, r.Node, begin+"cut off, so a disaster would lose the commits since then"))
		} else if r.Behind > farBehind && s.Primary != protocol.NoNode {
			all = append(all, advised(ReplicaBehind, r.Node,
				begin+fmt.Sprintf("far behind, so a disaster would lose over %v of commits", farBehind)))
		}
	}
	return all
}

// lostDirectories says what to do about the voters that have lost their state directories. To replace one, the others
// need a quorum and a primary.
func (s Snapshot) lostDirectories() (all []Finding) {
	for _, id := range s.Lost {
		f, replace := New(StateLost, id, lostDirectory(id)), fmt.Sprintf("run `aiondb-ha node replace %s`", id)
		switch advice := s.awaitedCopy(); {
		case advice != "" && slices.Contains(s.Rules.WriteSet.Complete, id):
			f.Next = advice
		case s.Quorum.Voters-len(s.Lost) < s.Quorum.Needed:
			f.Severity = critical
		case s.Quorum.Reachable < s.Quorum.Needed:
			f.Next = "start the missing nodes, and then " + replace
		case slices.Contains(s.Replaced, id):
			f.Next = "its replacement is ordered: wait until a primary has carried it out"
		case s.Primary == protocol.NoNode:
			f.Next = "put that directory back if it still exists. Otherwise get a primary first, and then " + replace
		default:
			f.Next = replace
		}
		f.Text += ": " + f.Next
		all = append(all, f)
	}
	return all
}

// awaitedCopy returns the ways out if only some nodes have every acknowledged write, and none of them takes part. No
// election gives a primary then.
func (s Snapshot) awaitedCopy() string {
	set := s.Rules.WriteSet
	if set == nil || s.Primary != protocol.NoNode || s.Permit != nil {
		return ""
	}
	const otherwise = ". If that data is gone, accept the loss with `aiondb-ha failover --to N`"
	advice := "start a node that has every acknowledged write: " + protocol.ListNodes(set.Complete)
	for _, id := range set.Complete {
		switch i := slices.IndexFunc(s.Nodes, func(n api.NodeInfo) bool { return n.NodeID == id && n.Alive }); {
		case i < 0:
		case !slices.Contains(s.Lost, id):
			return ""
		case s.Nodes[i].LSN == 0:
			advice = fmt.Sprintf("node %s has had every acknowledged write, and shows no data: give it its disk back", id)
		case slices.Contains(s.Replaced, id): // its old directory is void
			advice = fmt.Sprintf("stop all nodes and let a new cluster adopt the data of node %s, which has every "+
				"acknowledged write", id)
		default:
			advice = fmt.Sprintf("put the state directory of node %s back, or stop all nodes and let a new cluster adopt "+
				"its data, which has every acknowledged write", id)
		}
	}
	return advice + otherwise
}

// endMaintenance returns the advice that follows "wait for the election" while a node in maintenance runs, or "".
func endMaintenance(rules api.Rules, nodes []api.NodeInfo) string {
	var commands []string
	for _, m := range rules.Maintenance {
		if slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.NodeID == m.NodeID && n.Alive }) {
			commands = append(commands, fmt.Sprintf("`aiondb-ha resume --node %s`", m.NodeID))
		}
	}
	if commands == nil {
		return ""
	}
	return ". If only a node in maintenance has the latest writes, run " + strings.Join(commands, " or ")
}

func lostDirectory(id protocol.NodeID) string {
	return fmt.Sprintf("node %s has lost its state directory", id)
}

// permit describes a permit to lose data that no promotion has used yet.
func (s Snapshot) permit() []Finding {
	p := s.Permit
	if p == nil || p.Lossless {
		return nil
	}
	text := fmt.Sprintf("a permit lets node %s become primary, and accepts the loss of the writes after %v",
		p.NodeID, position.Text(p.Position))
	if !p.Expires.IsZero() {
		text += "; it lapses at " + p.Expires.Format(time.RFC3339)
	}
	return Each(PermitPending, p.NodeID, text)
}

// rules describes what the rules and the kinds of the voters prevent.
func (s Snapshot) rules() (all []Finding) {
	if s.Rules.Pause != nil {
		all = Each(FailoverPaused, protocol.NoNode, "failover is paused: no node takes over if the primary is lost")
	}
	if set := s.Rules.WriteSet; set != nil {
		all = append(all, New(TooFewCopies, protocol.NoNode, "too few voters with data answer in time: only these nodes "+
			"have every acknowledged write and can be primary: "+protocol.ListNodes(set.Complete)))
	}
	if data := s.Quorum.Voters - len(s.Rules.Witnesses); s.Quorum.Voters > 0 && data < s.Quorum.Needed {
		all = append(all, New(TooManyWitnesses, protocol.NoNode, fmt.Sprintf("no write can reach a quorum: only %d of %d "+
			"voters have data, %d are needed", data, s.Quorum.Voters, s.Quorum.Needed)))
	}
	return all
}

// ListDiffers returns a warning if Config.Nodes, with so many entries, does not list the voters
// that the cluster has committed. Nodes that were added or removed since the first start need not
// be in the list.
func ListDiffers(listed int, voters []protocol.NodeID, changes []fsm.MemberChange) string {
	if listed == 0 || len(voters) == 0 {
		return ""
	}
	names := make([]string, len(voters))
	inOne := map[protocol.NodeID]bool{} // nodes that only one of the two has
	for i := range listed {
		inOne[protocol.NodeID(i+1)] = true
	}
	for i, id := range voters {
		names[i] = id.String()
		inOne[id] = !inOne[id]
	}
	for _, c := range changes {
		delete(inOne, c.NodeID)
	}
	for _, is := range inOne {
		if is {
			return fmt.Sprintf("the list of cluster nodes has nodes 1 to %d, but the voters are %s: "+
				"the list is used only at the first start and to find other nodes; replace it with join and advertise_addr",
				listed, strings.Join(names, ", "))
		}
	}
	return ""
}
