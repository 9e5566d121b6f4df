package proxy

import (
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// switchPatience is how long a drain counts beyond its announced end if the stream of the primary has ended. After
// that, the other nodes are believed.
const switchPatience = 5 * time.Second

// belief is what the proxy concludes from the states of all nodes.
type belief struct {
	epoch           protocol.Epoch
	primary         protocol.NodeID
	address, engine string
	phase           api.Phase
	deadline        time.Time // of a drain
	knowsEngine     bool      // a node has named the engine, or that of the primary has none to name
}

// tracker combines the states of the nodes. It has no clock and no I/O.
type tracker struct {
	open    map[*peer]api.PrimaryState // the last state of each stream that is open
	current belief
}

func newTracker() *tracker {
	return &tracker{open: map[*peer]api.PrimaryState{}, current: belief{phase: api.PhaseNone}}
}

// hear records a state from a stream.
func (t *tracker) hear(stream *peer, state api.PrimaryState, now time.Time) {
	t.open[stream] = state
	if state.Epoch > t.current.epoch {
		t.current = belief{epoch: state.Epoch, engine: t.current.engine, knowsEngine: t.current.knowsEngine,
			phase: api.PhaseNone}
	}
	if state.Engine != "" && (state.Epoch == t.current.epoch || t.current.engine == "") {
		t.current.engine = state.Engine
	}
	if state.Engine != "" || state.Node == state.Primary && state.Epoch > 0 {
		t.current.knowsEngine = true
	}
	if state.Epoch != t.current.epoch {
		return
	}
	if state.Primary != protocol.NoNode {
		t.current.primary = state.Primary
	}
	if state.Address != "" {
		t.current.address = state.Address
	}
	if state.Phase == api.PhaseDraining {
		t.current.deadline = now.Add(time.Duration(state.LeftMS) * time.Millisecond)
	}
}

// lose records that a stream has ended.
func (t *tracker) lose(stream *peer) { delete(t.open, stream) }

// informant returns the open stream that knows the cluster best, or nil, and reports whether it is the primary's.
func (t *tracker) informant() (best *peer, primary bool) {
	for stream, state := range t.open {
		switch current := state.Epoch == t.current.epoch; {
		case current && state.Node == state.Primary && state.Epoch > 0:
			return stream, true
		case best == nil, current && state.Phase == api.PhaseServing:
			best = stream
		}
	}
	return best, false
}

// nodes returns the number of nodes whose stream is open.
func (t *tracker) nodes() int {
	heard := map[protocol.NodeID]bool{}
	for _, state := range t.open {
		heard[state.Node] = true
	}
	return len(heard)
}

// believe returns what holds now.
func (t *tracker) believe(now time.Time) belief {
	t.current.phase = t.phase(now)
	return t.current
}

func (t *tracker) phase(now time.Time) api.Phase {
	heard, serves := false, false
	for _, state := range t.open {
		if state.Epoch != t.current.epoch {
			continue
		}
		if state.Node == state.Primary && state.Epoch > 0 {
			return state.Phase
		}
		heard, serves = true, serves || state.Phase == api.PhaseServing
	}
	switch {
	case t.current.phase == api.PhaseDraining && now.Before(t.current.deadline.Add(switchPatience)):
		return api.PhaseDraining
	case serves, !heard && t.current.address != "": // without news, the last primary is worth a try
		return api.PhaseServing
	}
	return api.PhaseNone
}
