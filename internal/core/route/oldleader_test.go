package route

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

// leaderThatKnows introduces itself with these later commands.
type leaderThatKnows []string

func (l leaderThatKnows) Call(context.Context, protocol.NodeID, protocol.Message) (protocol.Message, error) {
	payload, err := json.Marshal(peers.Introduction{Commands: l})
	return protocol.ForwardReply{Payload: payload}, err
}

func TestLaterKeysDoNotReachAnOlderLeader(t *testing.T) {
	for _, c := range []struct {
		leader  leaderThatKnows
		command command.Command
		want    error
	}{
		{leaderThatKnows{"KvBatch"}, command.DeleteSetting("a"), fsm.ErrRefused},
		{leaderThatKnows{"KvBatch"}, command.KvWrite{Key: []byte("a")}, nil},
		{command.Later(), command.DeleteSetting("a"), nil},
	} {
		data, _ := command.Encode(c.command)
		for _, r := range []protocol.ForwardRequest{{Kind: protocol.ForwardPropose, Payload: data},
			{Kind: protocol.ForwardProposeIf, Payload: append(make([]byte, 8), data...)}} {
			if err := checkLeaderKnows(t.Context(), c.leader, 2, r); !errors.Is(err, c.want) {
				t.Errorf("%s to a leader with %q: %v, want %v", data, c.leader, err, c.want)
			}
		}
	}
}
