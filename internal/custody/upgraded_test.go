package custody

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// At the point of no return all nodes still have the old data. An adoption of that would abandon the upgrade.
func TestUpgradeAdvisesNoAdoption(t *testing.T) {
	old := Copy{Database: "old", Position: protocol.Position{Timeline: 1, LSN: 9}}
	f := Facts{History: protocol.History{{Epoch: 1, NodeID: 1}}, Established: 1, Database: &Database{ID: "new"},
		Former: "old", Others: map[protocol.NodeID]Copy{2: old}}
	if err := f.Kept(1, old); err == nil || !strings.Contains(err.Error(), "gets it by itself") {
		t.Errorf("the advice is: %v", err)
	}
}
