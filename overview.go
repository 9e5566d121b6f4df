package ha

import (
	"context"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// newRecorder returns the recorder of what the dashboard shows.
func (n *Node) newRecorder(trips pace.Trips) *overview.Recorder {
	restarted := n.core.Driver.Status().Floor > 0 // then its state looks new until there is a leader
	return overview.New(overview.Config{
		Local:   n.config.NodeID,
		Dir:     n.config.StateDir(),
		Status:  n.Status,
		Nodes:   n.Nodes,
		Epoch:   func() protocol.Epoch { return n.core.Driver.Status().Epoch },
		Start:   func() overview.Start { return n.firstStart(restarted) },
		Journal: n.core.Driver.Journal,
		Peers:   n.messenger,
		Trips:   trips,
		Logger:  n.config.Logger,
	})
}

func (n *Node) firstStart(restarted bool) (start overview.Start) {
	_, _ = n.core.Read(context.Background(), fsm.Stale, func(s *fsm.State) { start = overview.StartOf(s) }) // cannot fail
	start.Over = start.Over || restarted
	return start
}

// handleMessage answers another node. The core comes first, because it decides who gets an answer.
func (n *Node) handleMessage(ctx context.Context, from protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	reply, err := n.core.HandleMessage(ctx, from, m)
	if err == nil {
		if record, asked := n.recorder.Answer(m); asked {
			reply = record
		}
	}
	return reply, err
}

// Overview implements httpapi.Backend.
func (b backend) Overview(ctx context.Context) overview.Overview { return b.recorder.Overview(ctx) }
