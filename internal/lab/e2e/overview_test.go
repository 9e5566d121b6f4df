package e2e

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/protocol"
)

// get decodes the answer of a node, whatever its status. It returns false if there is none.
func (n *nodes) get(id protocol.NodeID, path string, into any) bool {
	r, err := n.ask(n.t.Context(), id, "GET", path, "")
	return err == nil && json.Unmarshal([]byte(r.body), into) == nil
}

func TestEveryNodeShowsTheSameHistory(t *testing.T) {
	n, all := startNodes(t, 3), []protocol.NodeID{1, 2, 3}
	old := settle(t, n.Cluster)
	await(t, "the first start is not called a failover", func() bool {
		return strings.Contains(cli(t, n.Node(1), "events", "--failover").stdout, "first start")
	})
	n.must(n.Kill(old.NodeID))
	next, err := n.WaitPrimary(within(t, patience), old.Epoch)
	n.must(err)
	n.must(n.Start(old.NodeID))
	n.restart(old.NodeID, "AIONDB_HA_ROLE_COMMAND=/bin/false")

	var first overview.Overview
	await(t, "all nodes show one history, and the warning of one", func() bool {
		for _, id := range all {
			var o overview.Overview
			if !n.get(id, "/v1/overview", &o) {
				return false
			} else if id == 1 {
				first = o
			}
			if o.Verdict.Tone != findings.Warn || !reflect.DeepEqual(o.Failovers, first.Failovers) ||
				!reflect.DeepEqual(o.Lanes, first.Lanes) ||
				!strings.Contains(strings.Join(o.Verdict.Reasons, " "), "node "+old.NodeID.String()+": the role command") {
				return false
			}
		}
		return true
	})
	await(t, "a replica names the API of the primary", func() bool {
		var refusal api.Error
		primary := settle(t, n.Cluster).NodeID
		return n.get(primary%3+1, "/v1/data/k", &refusal) && refusal.PrimaryAPI == "http://"+n.Node(primary).APIAddr
	})

	for _, id := range all {
		_, err := n.Terminate(id, patience)
		n.must(err)
	}
	n.must(n.Start(old.NodeID)) // it was dead during that failover, and is alone now
	var after api.Failovers
	await(t, "it answers", func() bool { return n.get(old.NodeID, "/v1/failovers", &after) })
	if o := new(overview.Overview); !n.get(old.NodeID, "/v1/overview", o) || o.Verdict.Tone != findings.Bad {
		t.Errorf("a restart without a quorum passes for a first start: %+v", o.Verdict)
	}
	for _, f := range after.Failovers {
		if f.Epoch == next.Epoch && f.Node == next.NodeID && !f.First && len(f.Steps) > 0 {
			return
		}
	}
	t.Errorf("after a restart, the steps of epoch %d are missing: %+v", next.Epoch, after.Failovers)
}
