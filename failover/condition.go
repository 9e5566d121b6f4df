package failover

import "github.com/aiondb/aiondb-ha/protocol"

// ConditionReporter is implemented by a Database that can tell whether it works for its clients. The
// probes, the status of every node and the metrics reflect what it reports. A Database without it
// counts as working.
//
// A planned handover waits for a successor without a fault, and a failover prefers one. A condition causes a
// failover only through CannotCommit, or through a ReplayLag that holds up a promotion.
type ConditionReporter interface {
	// Condition returns the result of the latest observation, which should be less than a second old.
	// It is called often and concurrently, and must not block. The caller does not modify the result.
	Condition() Condition
}

// Condition describes how well a database works. The zero value is a database without any problem.
type Condition struct {
	// Fault is why clients cannot use the database in its current role, with the next step if an
	// operator has to act. A primary has a fault if it takes no connections or completes no commits.
	// A replica has one if it answers no queries or cannot follow the primary.
	Fault string
	// FaultCode is the code of the finding about Fault, such as database_disk_full. "" means database_down.
	FaultCode string `json:",omitempty"`
	// Disconnected reports that the only fault of this replica is that it gets no log from the primary. The
	// cause may lie with the primary, so the replica still counts as ready to take over.
	Disconnected bool
	// CannotCommit reports that the fault of this primary keeps it from completing commits, and that another
	// node might do better. If that lasts for seconds and another node is ready, the primary resigns.
	CannotCommit bool
	// Better has the nodes that have shown that they can serve a part of the data which this primary cannot. It hands
	// over to one of them that stays ready, as it would for a higher priority.
	Better []protocol.NodeID `json:",omitempty"`
	// ReplayLag is how many of the LSNs up to Database.Position queries cannot see yet. The node adds
	// the distance from that position to the primary's.
	ReplayLag uint64
	// Warnings describes what needs attention although the database works, most important first.
	Warnings []string
	// Findings has warnings with codes. One that has the text of one of the Warnings takes its place. Begin the codes
	// with the name of the engine, so that they differ from those of later releases.
	Findings []protocol.Finding `json:",omitempty"`
	// RestartFault is why the database would not start again, although it runs. The status of every node then
	// advises against restarts.
	RestartFault string
	// Copy is set while the database is copied from another node. It does not serve then.
	Copy *CopyProgress
	// Stream names the way by which a replica gets its log, if the database has several: "direct" or "relay" for
	// PostgreSQL. StreamReason is why that is not the best way.
	Stream, StreamReason string
	// Settings is set by a Configurable database that has got its settings. It must not change afterwards.
	Settings *SettingsState
	// Version is that of the database's server, if it should be the same on all nodes. Their status warns if it is not.
	Version string
	// Archive is set by a primary that archives its log. It must not change afterwards.
	Archive *protocol.ArchiveState `json:",omitempty"`
}

// CopyProgress is how far the copy of a database has got.
type CopyProgress struct {
	DoneBytes  int64
	TotalBytes int64 // an estimate; 0 if there is none
}
