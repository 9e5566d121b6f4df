package ha

import (
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/apiview"
)

// The types by which a Database reports whether it works for its clients.
type (
	// ConditionReporter is implemented by a Database whose condition counts in probes, status and metrics.
	ConditionReporter = failover.ConditionReporter
	// Condition describes how well a database works.
	Condition = failover.Condition
	// CopyProgress is how far the copy of a database has got.
	CopyProgress = failover.CopyProgress
	// Configurable is implemented by a Database whose own settings are the same on all nodes.
	Configurable = failover.Configurable
	// SettingsState is what such a database has done with them.
	SettingsState = failover.SettingsState
)

// condition returns the condition of this node's database, nil on a witness.
func (n *Node) condition() *api.Condition {
	c := apiview.Condition(n.core.Reports.Condition())
	if c != nil {
		c.Handover = n.core.Driver.Status().Handover
	}
	return c
}
