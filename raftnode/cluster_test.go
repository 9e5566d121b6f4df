package raftnode

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// cluster is three nodes and the network between them, in virtual time.
type cluster struct {
	t       *testing.T
	random  *rand.Rand
	dirs    [3]string
	nodes   [3]*Node
	flying  map[int][]Message // by the step of their arrival
	now     int
	faulty  bool
	cut     protocol.NodeID
	leaders map[uint64]protocol.NodeID // by term
	agreed  []Entry                    // what any node has reported as committed
	applied [3]uint64
}

func (c *cluster) reopen(i int) {
	if c.nodes[i] != nil {
		must(c.t, c.nodes[i].Close())
	}
	c.nodes[i], c.applied[i] = open(c.t, protocol.NodeID(i+1), 3, c.dirs[i]), 0
}

// post drops, repeats and delays a message, some for several elections.
func (c *cluster) post(sent Message) {
	raw, err := json.Marshal(sent)
	must(c.t, err)
	var m Message
	must(c.t, json.Unmarshal(raw, &m))
	delays := []int{0}
	if c.faulty {
		soon, late := c.random.IntN(5), c.random.IntN(400)
		delays = [][]int{{}, {late}, {soon, late}, {soon}, {soon}, {soon}, {soon}, {soon}}[c.random.IntN(8)]
	}
	for _, delay := range delays {
		c.flying[c.now+delay] = append(c.flying[c.now+delay], m)
	}
}

func (c *cluster) step() {
	time.Sleep(20 * time.Millisecond)
	synctest.Wait()
	for i, n := range c.nodes {
		c.check(i)
		for len(n.Messages()) > 0 {
			c.post(<-n.Messages())
		}
	}
	for _, m := range c.flying[c.now] {
		if m.From != c.cut && m.To != c.cut {
			must(c.t, c.nodes[m.To-1].Deliver(m))
		}
	}
	c.now++
}

// check fails if a term has two leaders, or an index two committed entries.
func (c *cluster) check(i int) {
	n := c.nodes[i]
	if n.Role() == Leader {
		if other, has := c.leaders[n.Term()]; has && other != n.ID() {
			c.t.Fatalf("nodes %d and %d lead term %d", other, n.ID(), n.Term())
		}
		c.leaders[n.Term()] = n.ID()
	}
	for _, e := range committed(c.t, n, c.applied[i]) {
		if int(e.Index) > len(c.agreed) {
			c.agreed = append(c.agreed, e)
		}
		if c.applied[i] = e.Index; c.agreed[e.Index-1] != e {
			c.t.Fatalf("node %d committed %v, another one %v", n.ID(), e, c.agreed[e.Index-1])
		}
	}
}

// torment proposes on every node, while it cuts leaders off and restarts nodes.
func (c *cluster) torment() (acked map[command.Command]uint64, refused map[command.Command]bool) {
	acked, refused = map[command.Command]uint64{}, map[command.Command]bool{}
	var mu sync.Mutex
	var proposals sync.WaitGroup
	defer proposals.Wait()
	for c.faulty = true; c.now < 3000; c.step() {
		n := c.nodes[c.random.IntN(3)]
		switch {
		case c.now%600 == 250:
			c.cut = protocol.NodeID(1 + slices.IndexFunc(c.nodes[:], func(n *Node) bool { return n.Role() == Leader }))
		case c.now%600 == 500:
			c.cut = protocol.NoNode
			synctest.Wait()
			c.reopen(c.random.IntN(3))
		case c.now%8 == 0:
			cmd := command.UpdateConfig{Key: "k", Value: fmt.Sprint(c.now)}
			proposals.Go(func() {
				ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Second)
				defer cancel()
				index, err := n.Propose(ctx, cmd)
				mu.Lock()
				defer mu.Unlock()
				if err == nil {
					acked[cmd] = index
				} else if !errors.Is(err, ErrOutcomeUnknown) {
					refused[cmd] = true
				}
			})
		}
	}
	c.faulty = false
	return acked, refused
}

//test:long
func TestThreeNodesAgreeAndReopen(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			c := &cluster{t: t, random: rand.New(rand.NewPCG(seed, 0)), flying: map[int][]Message{},
				leaders: map[uint64]protocol.NodeID{}, dirs: [3]string{t.TempDir(), t.TempDir(), t.TempDir()}}
			for i := range c.nodes {
				c.reopen(i)
			}
			acked, refused := c.torment()
			for range 1000 {
				c.step()
			}
			t.Logf("seed %d: %d acknowledged, %d entries, %d leaders", seed, len(acked), len(c.agreed), len(c.leaders))
			if len(acked) < 10 || len(c.leaders) < 3 {
				t.Error("too little has happened")
			}
			for cmd, index := range acked {
				if int(index) > len(c.agreed) || c.agreed[index-1].Command != cmd {
					t.Errorf("%v was acknowledged at %d, and is lost", cmd, index)
				}
			}
			if i := slices.IndexFunc(c.agreed, func(e Entry) bool { return refused[e.Command] }); i >= 0 {
				t.Errorf("%v was refused, and is committed", c.agreed[i])
			}
			for i := range c.nodes {
				term := c.nodes[i].Term()
				c.reopen(i)
				n := c.nodes[i]
				if got := committed(t, n, 0); !slices.Equal(got, c.agreed) || n.Term() != term || n.Role() != Follower {
					t.Errorf("node %d reopens as %s of term %d with %d entries", n.ID(), n.Role(), n.Term(), len(got))
				}
			}
		})
	}
}
