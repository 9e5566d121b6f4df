package protocol

// Severity says how urgent a Finding is: critical, warning or info.
type Severity string

// The severities.
const (
	SeverityCritical Severity = "critical" // clients or their data are affected now
	SeverityWarning  Severity = "warning"  // somebody has to act, but that can wait
	SeverityInfo     Severity = "info"     // it ends by itself, or with planned work
)

// Finding is a condition that needs the attention of an operator.
type Finding struct {
	// Code names the condition for programs, such as node_down. It stays the same in later releases.
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`       // if an engine leaves it empty, it is usually warning
	Node     NodeID   `json:"node,omitempty"` // the node that it is about; 0: several, or the cluster
	Text     string   `json:"text"`           // the whole message for people; its wording may change
	Next     string   `json:"next,omitempty"` // the next step alone, if one is known
}

// CodeDatabaseUpdated is the code by which an engine says that its server awaits a restart after an update.
const CodeDatabaseUpdated = "database_updated"
