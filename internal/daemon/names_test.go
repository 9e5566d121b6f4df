package daemon

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

func TestOwnNameOnLoopbackIsNamed(t *testing.T) {
	debian := func(context.Context, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.1.1")}, nil
	}
	s := settings.Settings{APIAddr: "localhost:2", DataAddr: "db:3",
		Node: ha.Config{NodeID: 1, BindAddr: "db:1", Nodes: []string{"db:1", "203.0.113.2:1"}}} // never contacted
	if err := unreachableNode(t.Context(), debian, s); err == nil || !strings.Contains(err.Error(), "/etc/hosts") {
		t.Errorf("the HA port on loopback: %v", err)
	}
	if got := pinned(s, "[fd00::1]:1"); got.Node.BindAddr+got.APIAddr+got.DataAddr != "[fd00::1]:1localhost:2[fd00::1]:3" {
		t.Errorf("pinned to %s, %s and %s", got.Node.BindAddr, got.APIAddr, got.DataAddr)
	}
	s.Node.BindAddr = "0.0.0.0:1"
	warnings := unreachablePorts(t.Context(), debian, s)
	if err := unreachableNode(t.Context(), debian, s); err != nil || len(warnings) != 1 ||
		!strings.Contains(fmt.Sprint(warnings), "data_addr: db is the loopback address") {
		t.Errorf("only the data port on loopback: %v, %v", err, warnings)
	}
	s.Node.Nodes[1] = "db:4"
	if warnings := unreachablePorts(t.Context(), debian, s); warnings != nil {
		t.Errorf("a cluster on one machine: %v", warnings)
	}
}
