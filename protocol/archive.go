package protocol

import "time"

// ArchiveState is how far the archive of a database's log is complete. The file that is being written does not count.
type ArchiveState struct {
	CompleteTo LSN     `json:"complete_to"` // where the first file begins that the archive lacks
	LagBytes   uint64  `json:"lag_bytes"`   // the size of the files that it lacks
	LagSeconds float64 `json:"lag_seconds"` // how long the first of them has waited
	// LastBackup is when the last base backup of a primary ended. It is zero if none is known.
	LastBackup time.Time `json:"last_backup,omitzero"`
	// NeedsBackup means that a hole, a recovery or a major upgrade lies between that backup and the present, or that a
	// failover has abandoned the WAL of the last backup.
	NeedsBackup bool `json:"needs_backup,omitempty"`
}
