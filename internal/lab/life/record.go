package life

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Record is what was seen of a cluster from outside. Its times count from the beginning of the run.
type Record struct {
	Commits   []Commit
	Rows      Rows // of the primary, in the end
	Nodes     []Node
	Losses    []Loss
	Backups   []Backup
	Consumers []Consumer

	SegmentBytes uint64
	Segments     []Segment
	Samples      []Sample // by time; the last is from the end, when all faults were over
}

// Rows has the ID of each commit in a table, with the major version of the server that wrote it.
type Rows map[int]int

// Commit is a client's attempt to insert one row.
type Commit struct {
	ID           int
	Began, Ended time.Duration
	Acked        bool // otherwise it may have taken effect, even after Ended
	// Before and After are positions in the WAL between which an acknowledged commit lies.
	Before, After protocol.Position
}

// Node is the data of a node in the end.
type Node struct {
	ID      protocol.NodeID
	Rows    Rows
	Amcheck string // how pg_amcheck has failed; "" if it has passed
}

// Loss is what `recover` has stated: the writes after a position are missing.
type Loss struct {
	After protocol.Position
	Epoch protocol.Epoch // the first of the recovered cluster
}

func (l Loss) covers(p protocol.Position) bool { return p.Compare(l.After) > 0 && p.Timeline < l.Epoch }

// Backup is a base backup that its tool has reported as complete.
type Backup struct {
	Name       string
	Major      int
	Start, End protocol.Position
	Ended      time.Duration
	Restores   []Restore
}

// Restore is the result of restoring a backup with the archive.
type Restore struct {
	Target time.Duration // ToEnd, or a time
	Rows   Rows
	Error  string
}

// ToEnd is the target of a restore that replays all WAL.
const ToEnd time.Duration = 0

// Consumer is one logical subscription. After an error that lasts, the operator begins another.
type Consumer struct {
	Began time.Duration // its slot existed by then
	Rows  Rows
	Error string // with which the primary has refused it in the end; "" if there was none
}

// Segment is a complete WAL file in the archive.
type Segment struct {
	Timeline protocol.Epoch
	Number   uint64
	Arrived  time.Duration
}

// Sample is the status of the primary at one time.
type Sample struct {
	At      time.Duration
	Codes   []string // of its warnings
	Archive Archive
}
