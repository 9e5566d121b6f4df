package failover

import "context"

// DatabaseSettings begins the names of the replicated settings that belong to a Configurable database.
const DatabaseSettings = "ha.database/"

// Configurable is implemented by a Database whose own settings are the same on all nodes. They are the replicated
// settings whose names begin with DatabaseSettings. The methods get the names without that prefix, and may keep the
// maps.
type Configurable interface {
	// CheckSetting returns why a change of one of all settings must not be committed. A nil value removes the setting.
	// The node that is asked for the change calls it.
	CheckSetting(ctx context.Context, all map[string]string, name string, value *string) error
	// UseSettings receives all settings when the node has reached a quorum, and after each change. Some may not have
	// been checked, such as those of a restored snapshot. It must not block.
	UseSettings(all map[string]string)
}

// SettingsState is what a Configurable database has done with its settings.
type SettingsState struct {
	// Values are the last settings that it has worked through.
	Values map[string]string
	// Unused has the names whose value or removal is not in effect, each with a short reason.
	Unused map[string]string
	// OwnRules has the access rules of this server that apply after those among Values, one line each.
	OwnRules []string
}
