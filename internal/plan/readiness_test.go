package plan

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestBacklog(t *testing.T) {
	var b Backlog
	for second, step := range []struct {
		end, consumed uint64
		waited        time.Duration
	}{
		{100, 100, 0},
		{200, 100, 0},
		{300, 200, 0}, // busy, and keeps up
		{400, 250, time.Second},
		{500, 250, 2 * time.Second},
		{500, 350, 2 * time.Second},
		{380, 350, 0}, // the log was truncated
		{380, 380, 0},
	} {
		if got := b.Observe(time.Unix(int64(second), 0), step.end, step.consumed); got != step.waited {
			t.Errorf("second %d: waited %v, want %v", second, got, step.waited)
		}
	}
}

func TestResignation(t *testing.T) {
	const never = -1
	type nodes = []protocol.NodeID
	for name, c := range map[string]struct {
		change func(*View, *Prospects)
		second int
	}{
		"another node is ready": {func(*View, *Prospects) {}, 2},
		"long timeouts":         {func(_ *View, p *Prospects) { p.Patience = 20 * time.Second }, 20},
		"one has resigned":      {func(_ *View, p *Prospects) { p.Resignations = 1 }, 2},
		"two have resigned":     {func(_ *View, p *Prospects) { p.Resignations = 2 }, never},
		"it resigns again":      {func(_ *View, p *Prospects) { p.Resignations, p.Own = 1, 1 }, 2},
		"for the fourth time":   {func(_ *View, p *Prospects) { p.Resignations, p.Own = 1, 3 }, 8},
		"it commits":            {func(_ *View, p *Prospects) { p.CannotCommit = false }, never},
		"it commits at times":   {func(v *View, p *Prospects) { p.CannotCommit = v.Now.Unix()%3 != 0 }, never},
		"it is a replica":       {func(v *View, _ *Prospects) { v.Primary = false }, never},
		"a pause":               {func(v *View, _ *Prospects) { v.Rules.Paused = true }, never},
		"no node is ready":      {func(_ *View, p *Prospects) { p.Ready = nil }, never},
		"only a witness":        {func(v *View, _ *Prospects) { v.Rules.Witnesses = nodes{2} }, never},
		"maintenance":           {func(v *View, _ *Prospects) { v.Rules.Maintenance = nodes{2} }, never},
		"no write quorum":       {func(v *View, _ *Prospects) { v.Voters = nodes{1, 2, 3, 4, 5} }, never},
		"its promotion replays": {func(v *View, p *Prospects) { v.Primary, p.Replaying = false, true }, 2},
		"a write quorum out of reach": {func(v *View, p *Prospects) {
			v.Voters, p.Ready = nodes{1, 2, 3, 4, 5}, Ready{2: {3}}
		}, 2},
		"it may lack writes": {func(v *View, _ *Prospects) {
			v.Rules.WriteSet.Nodes, v.Rules.WriteSet.Complete = nodes{1, 2}, nodes{1}
		}, never},
	} {
		resignation, got := new(Resignation), never
		for second := 0; second < 60 && got == never; second++ {
			v := View{Now: time.Unix(int64(second), 0), Local: 1, Primary: true, Epoch: 4, Voters: nodes{1, 2, 3}}
			p := Prospects{CannotCommit: true, Ready: Ready{2: nil}}
			if c.change(&v, &p); resignation.Due(v, p) {
				got = second
			}
		}
		if got != c.second {
			t.Errorf("%s: resigns in second %d, want %d", name, got, c.second)
		}
	}
}

func TestDependOnLate(t *testing.T) {
	type nodes = []protocol.NodeID
	for name, c := range map[string]struct {
		Followers
		want bool
	}{
		"a late node stands in":       {Followers{Prompt: nodes{2}, Still: nodes{3}, Late: nodes{4}}, true},
		"enough nodes follow":         {Followers{Prompt: nodes{2, 5}, Still: nodes{3}, Late: nodes{4}}, false},
		"every primary would need it": {Followers{Still: nodes{3}, Late: nodes{2, 4}}, false},
		"the late node has no vote":   {Followers{Prompt: nodes{2}, Still: nodes{3}, Late: nodes{6}}, false},
	} {
		if got := c.DependOnLate(protocol.WriteQuorum{Nodes: nodes{1, 2, 3, 4, 5}, Copies: 3}); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestReplaceable(t *testing.T) {
	type nodes = []protocol.NodeID
	at := func(lsn protocol.LSN) protocol.Position { return protocol.Position{Timeline: 4, LSN: lsn} }
	for name, c := range map[string]struct {
		others          Positions
		peers, complete nodes
		want            bool
	}{
		"this node grants":               {others: Positions{2: at(9)}, want: true},
		"the third node grants":          {others: Positions{2: at(8), 3: at(7)}, want: true},
		"the third node is silent":       {others: Positions{2: at(8)}},
		"the third node is out of reach": {others: Positions{2: at(8)}, peers: nodes{3}, want: true},
		"the third node is ahead":        {others: Positions{2: at(7), 3: at(8)}},
		"the ready node is silent":       {others: Positions{3: {}}, complete: nodes{1, 2}},
		"the ready node has every write": {others: Positions{2: at(8)}, complete: nodes{1, 2}, want: true},
	} {
		v := View{Local: 1, Position: at(9), Voters: nodes{1, 2, 3}}
		v.Rules.WriteSet.Nodes, v.Rules.WriteSet.Complete = c.complete, c.complete
		if got := Replaceable(v, Ready{2: c.peers}, c.others); got != c.want {
			t.Errorf("%s: replaceable is %v", name, got)
		}
	}
}
