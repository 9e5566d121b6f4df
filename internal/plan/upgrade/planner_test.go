package upgrade

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// viewAt returns the view of the source, which leads, with an order in a phase.
func viewAt(phase Phase, stages ...Stage) View {
	s := stored{phase: phase, new: fresh}
	copy(s.stages[:], stages)
	w := world{order: s, epoch: firstEpoch, established: firstEpoch}
	return w.view(modelSource)
}

func TestAccept(t *testing.T) {
	over := []Stage{Finished, Finished, Finished}
	edited := func(v View, edit func(*View)) View { edit(&v); return v }
	for name, c := range map[string]struct {
		view    View
		request Request
		id      uint64
		refusal string
	}{
		"resumes":           {viewAt(Converting), Request{Version: 18}, 1, ""},
		"is done":           {viewAt(Done, over...), Request{Version: 18, OnlyRehearse: true}, 1, ""},
		"again":             {viewAt(WentBack, over...), Request{Version: 18}, 2, ""},
		"the next version":  {viewAt(Done, over...), Request{Version: 19}, 2, ""},
		"another under way": {viewAt(Rehearsing), Request{Version: 18, OnlyRehearse: true}, 0, "under way"},
		"no version":        {viewAt(WentBack, over...), Request{}, 0, "name the new major version"},
		"a node is late":    {viewAt(Done, Finished, Checked, Finished), Request{Version: 19}, 0, "node 2 has not finished"},
		"that node has left": {edited(viewAt(Done, Finished, Finished, Checked), func(v *View) { v.Members = modelIDs[:2] }),
			Request{Version: 19}, 2, ""},
		"a node is down": {edited(viewAt(WentBack, over...), func(v *View) { v.Silent = modelIDs[2:] }),
			Request{Version: 18}, 0, "node 3 does not answer"},
		"there is no primary": {edited(viewAt(WentBack, over...), func(v *View) { v.Last.Epoch++ }),
			Request{Version: 18}, 0, "no primary"},
	} {
		o, err := c.view.Accept(c.request)
		if o.ID != c.id || (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: order %d, %v; want order %d, %q", name, o.ID, err, c.id, c.refusal)
		}
	}
}

func TestRehearsalAloneStopsNothing(t *testing.T) {
	v := viewAt(Rehearsing, Checked, Checked, Checked)
	v.OnlyRehearse = true
	if o, due := v.Advance(); v.Task() != "" || !due || o.Phase != Rehearsed {
		t.Errorf("the task is %q, and the next phase %s (%v)", v.Task(), o.Phase, due)
	}
}

func TestWritesStopOnlyWhenAllIsReady(t *testing.T) {
	if task := viewAt(Rehearsing, Checked, Checked, Waiting).Task(); task != "" {
		t.Errorf("before the rehearsal of node 3, the task is %q", task)
	}
	v := viewAt(Rehearsing, Checked, Checked, Checked)
	if v.Unready = []protocol.NodeID{2, 3}; v.Task() != "" {
		t.Errorf("without a replica that keeps up, the task is %q", v.Task())
	}
	if v.Unready = v.Unready[1:]; v.Task() != Seal {
		t.Errorf("with a write quorum, the task is %q", v.Task())
	}
}

// Nobody waits for a node that stays away.
func TestUpgradeGoesBackWithoutItsNodes(t *testing.T) {
	for _, c := range []struct {
		view   View
		silent []protocol.NodeID
		want   Phase
	}{
		{viewAt(Rehearsing, Checked, Checked, Waiting), []protocol.NodeID{3}, WentBack},
		{viewAt(Converting, Checked, Checked, Checked), []protocol.NodeID{1}, WentBack},
		{viewAt(Converting, Ready, Unlinked, Checked), []protocol.NodeID{3}, WentBack},
		{viewAt(Converting, Ready, Checked, Checked), []protocol.NodeID{3}, Converting},
		{viewAt(Converting, Ready, Ready, Checked), []protocol.NodeID{3}, Switched},
	} {
		c.view.Silent = c.silent
		if o, _ := c.view.Advance(); o.Phase != c.want {
			t.Errorf("%+v without %v: the phase is %s, want %s", c.view.Nodes, c.silent, o.Phase, c.want)
		}
	}
}

// After a recovery from a node of the old version, no node gives up its data.
func TestAnotherDatabaseEndsTheUpgrade(t *testing.T) {
	for _, phase := range []Phase{Switched, Done} {
		v := viewAt(phase, Ready, Ready, Checked)
		v.Database = old
		if o, _ := v.Advance(); v.Task() != "" || phase == Switched && o.Phase != WentBack {
			t.Errorf("%s: the task is %q, and the next phase %s", phase, v.Task(), o.Phase)
		}
	}
}

func TestRehearsalComparesTheFormats(t *testing.T) {
	for theirs, want := range map[string]Phase{"1": Rehearsing, "0": WentBack} {
		v := viewAt(Rehearsing, Waiting, Waiting, Checked) // the last node has an earlier release
		v.Order, _ = v.Report(Rehearse, Result{Format: map[string]string{"checksums": "1"}}, nil)
		v.Local = 2
		if o, _ := v.Report(Rehearse, Result{Format: map[string]string{"checksums": theirs}}, nil); o.Phase != want {
			t.Errorf("with checksums 1 and %s, the order is %+v", theirs, o)
		}
	}
}
