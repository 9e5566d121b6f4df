package custody

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// RecoveryEpochs is how far a recovery raises the epoch. The nodes that are given up may still
	// elect primaries, and their epochs must be lower.
	RecoveryEpochs = 1000
	// RecoveryEntries is the same for the indexes of Raft's log, and so for revisions.
	RecoveryEntries = 1 << 20
)

// ErrNoDatabase means that no remaining node has data with which the cluster could go on.
var ErrNoDatabase = errors.New("no node that runs has the cluster's database: start one that has, and repeat the " +
	"command")

// Remnant is what a running node has after a disaster.
type Remnant struct {
	Side
	Pledge   Pledge          `json:"pledge,omitzero"`
	Identity string          `json:"identity"` // of its state directory
	Address  string          `json:"address"`  // of its HA port
	Epoch    protocol.Epoch  `json:"epoch"`    // the highest of its term, its floor and its timeline
	LogTerm  uint64          `json:"log_term"` // of the last entry of Raft's log
	Index    uint64          `json:"index"`    // of that entry
	Leader   protocol.NodeID `json:"leader"`   // that it hears at present
	Heard    time.Time       `json:"heard"`    // when it last heard a leader; zero: not since its start
	Copy     *Copy           `json:"copy"`     // nil: the database does not answer
	Sealed   bool            `json:"sealed"`   // an upgrade has stopped the database, which cannot be fenced then
	Emptied  bool            `json:"emptied"`  // Copy is nil because the database has lost its data
	Witness  bool            `json:"witness"`
	Priority int             `json:"priority"`
	Slots    []string        `json:"slots,omitempty"` // the logical slots that it knows of
}

// Author returns the node that writes the state of a recovery, NoNode if there are only witnesses. It has the best
// Raft log, and so the forks of all timelines that the others have. It need not have the most data.
func Author(nodes map[protocol.NodeID]Remnant) (author protocol.NodeID) {
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		switch r, best := nodes[id], nodes[author]; {
		case r.Witness, author != protocol.NoNode && best.Supersedes(r.Side):
		case author == protocol.NoNode, r.Supersedes(best.Side),
			cmp.Or(cmp.Compare(r.LogTerm, best.LogTerm), cmp.Compare(r.Index, best.Index)) > 0:
			author = id
		}
	}
	return author
}

// Disaster is a cluster without a majority, as the whole log of the Author has it.
type Disaster struct {
	Facts
	Author          protocol.NodeID
	Members, Voters []protocol.NodeID           // ascending
	Nodes           map[protocol.NodeID]Remnant // all that run in the cluster, members or not
	MaxVoters       int
}

// Plan is how a cluster goes on after a Disaster.
type Plan struct {
	Pledge   Pledge
	Best     protocol.NodeID   // has the most data
	Position protocol.Position // of Best; the writes after it are lost
	// Voters and Replicas remain, and Lost are the other members. All are ascending.
	Voters, Replicas, Lost []protocol.NodeID
	// Stateless has those of Lost that run without their state directories.
	Stateless []protocol.NodeID `json:",omitempty"`
	// Foreign has the voters whose data is not the cluster's. They are no copy until an operator discards it.
	Foreign []protocol.NodeID
}

// Remaining returns the nodes that go on, ascending.
func (p Plan) Remaining() []protocol.NodeID {
	return slices.Sorted(slices.Values(slices.Concat(p.Voters, p.Replicas)))
}

// Plan returns how the cluster would go on, or why it must not.
//
// Every remaining node with data votes, so a write needs a second copy as soon as there are two. A witness gets no
// vote, because beside one a primary may write alone.
func (d Disaster) Plan() (p Plan, err error) {
	own := d.Nodes[d.Author]
	for _, id := range d.Members {
		switch r, runs := d.Nodes[id]; {
		case !runs, own.Supersedes(r.Side) && r.Pledge == Pledge{}:
			p.Lost = append(p.Lost, id)
			if _, is := d.Stateless[id]; is {
				p.Stateless = append(p.Stateless, id)
			}
		case r.Supersedes(own.Side):
			return p, fmt.Errorf("node %s belongs to a later recovery than all nodes with data: start the nodes of that one", id)
		case r.Witness:
			p.Replicas = append(p.Replicas, id)
		case r.Sealed:
			return p, fmt.Errorf("node %s has stopped its database for an upgrade, which needs a majority to go on or back. "+
				"If there is none, restart that node, which keeps its data, and repeat the command", id)
		case r.Emptied:
			return p, fmt.Errorf("node %s has lost its data, and only a primary can give it a copy: start the nodes that "+
				"are down. If they are lost, stop node %[1]s and repeat the command on a node with data", id)
		case r.Copy == nil:
			return p, fmt.Errorf("the database of node %s does not say what it holds, and may have the most data: wait "+
				"until it has started, or stop that node to go on without it", id)
		default:
			p.Voters = append(p.Voters, id)
		}
	}
	if err := d.needed(p.Remaining()); err != nil {
		return p, err
	}
	if err := d.choose(&p); err != nil {
		return p, err
	}
	for _, id := range p.Remaining() {
		r := d.Nodes[id]
		p.Pledge.Epoch = max(p.Pledge.Epoch, max(r.Epoch, r.Pledge.Epoch)+RecoveryEpochs)
		p.Pledge.Index = max(p.Pledge.Index, max(r.Index, r.Pledge.Index)+RecoveryEntries)
	}
	return p, nil
}

// needed returns an error if the remaining nodes can go on without a recovery. They cannot once one of them is pledged
// to a recovery that has no state, because nothing else ends such a pledge.
func (d Disaster) needed(remaining []protocol.NodeID) error {
	var votes []protocol.NodeID
	var led error
	for _, id := range remaining {
		r := d.Nodes[id]
		if r.Pledge.Epoch > d.Nodes[d.Author].Recovery.Epoch {
			return nil
		}
		if r.Leader != protocol.NoNode {
			led = fmt.Errorf("node %s has node %s as its leader, so there is a majority, which needs no recovery: "+
				"see `aiondb-ha status`", id, r.Leader)
		}
		if slices.Contains(d.Voters, id) {
			votes = append(votes, id)
		}
	}
	if len(votes) > len(d.Voters)/2 {
		return fmt.Errorf("nodes %s are a majority of the %d voters, which needs no recovery: see `aiondb-ha status`",
			protocol.ListNodes(votes), len(d.Voters))
	}
	return led
}

// choose finds the best position, and takes the vote from the nodes that are too many.
func (d Disaster) choose(p *Plan) error {
	for _, id := range p.Voters {
		r := d.Nodes[id]
		if d.Excluded(id, *r.Copy) != nil {
			p.Foreign = append(p.Foreign, id)
		} else if p.Best == protocol.NoNode ||
			cmp.Or(r.Copy.Position.Compare(p.Position), cmp.Compare(r.Priority, d.Nodes[p.Best].Priority)) > 0 {
			p.Best, p.Position = id, r.Copy.Position
		}
	}
	if p.Best == protocol.NoNode || p.Position.LSN == 0 && d.Database != nil && d.Database.ID != "" {
		return ErrNoDatabase
	}
	for i := len(p.Voters) - 1; i >= 0 && len(p.Voters) > d.MaxVoters; i-- {
		if id := p.Voters[i]; id != p.Best && id != d.Author {
			p.Voters, p.Replicas = slices.Delete(p.Voters, i, i+1), append(p.Replicas, id)
		}
	}
	slices.Sort(p.Replicas)
	return nil
}

// Confirmed returns an error unless an operator has accepted the plan. lost are the nodes that the operator has named,
// and alone accepts writes without a second copy.
func (p Plan) Confirmed(lost []protocol.NodeID, alone bool) error {
	for _, id := range lost {
		if slices.Contains(p.Remaining(), id) {
			return fmt.Errorf("node %s is not lost: it runs. To give it up, stop it first", id)
		} else if !slices.Contains(p.Lost, id) {
			return fmt.Errorf("node %s is no member of the cluster: `aiondb-ha recover` lists the lost ones", id)
		}
	}
	for _, id := range p.Lost {
		switch {
		case slices.Contains(lost, id):
		case slices.Contains(p.Stateless, id):
			return fmt.Errorf("node %s has lost its state directory, and takes no part, although its database may have "+
				"more data: put that directory back, or name the node with --lost", id)
		default:
			return fmt.Errorf("node %s does not answer, and may have more data, or be part of a majority that still "+
				"writes: start it, or name it with --lost", id)
		}
	}
	if len(p.Voters) == 1 && !alone {
		return fmt.Errorf("node %s is the only one with data, so no write would have a second copy: start another node, "+
			"or accept that with --alone", p.Best)
	}
	return nil
}
