package statedir

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node has its port before it has read its state directory, which may have more than the survivor's.
func TestStartingNodeRulesOutARecovery(t *testing.T) {
	set := credentials.Set{Secret: protocol.NewSecret(strings.Repeat("s", protocol.MinSecretLen))}
	identity, err := set.Identity(2)
	if err != nil {
		t.Fatal(err)
	}
	starting, err := transport.Listen("127.0.0.1:0", identity, nil)
	if err != nil {
		t.Fatal(err)
	}
	address := starting.Addr().String()
	survey := core.Survey{Node: 3, Voters: []protocol.NodeID{1, 2, 3}, State: fsm.NewState()}
	peers := Peers{Nodes: []string{address}, Credentials: set}

	want := "the node at " + address + " is starting"
	if err := askEveryone(survey, peers); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%v, want %q", err, want)
	}
	if err := starting.Close(); err != nil {
		t.Fatal(err)
	}
	if err := askEveryone(survey, peers); err != nil {
		t.Errorf("after the node has stopped: %v", err)
	}
}
