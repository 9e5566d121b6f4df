// Package archiving decides which files a WAL archive lacks, which node sends them, and which WAL the nodes keep.
//
// Each node has a Record of the files that the archive has accepted, and publishes it in a Note. Records only grow, and
// a file's name includes its timeline, so they merge in any order. That needs no quorum, and holds across a recovery.
// A record that is late or lost causes a second copy or a warning, and never a silent hole.
//
// Decide compares the record with the lineage of the primary. Attempts tells an archive that is down from one that
// refuses a single file. The package has no clock and no I/O: postgres/internal/archive observes and acts.
package archiving

import "github.com/aiondb/aiondb-ha/protocol"

// Engine is a database with an archive. Its node carries the notes as JSON, and does not read them.
type Engine interface {
	// ShareArchive returns a function for the Note of this node, which does not block and is never empty.
	ShareArchive(Peers) (note func() []byte)
}

// Peers is what an Engine learns from its node. Neither function blocks.
type Peers struct {
	// Notes returns the notes of the other nodes that answer. That of a release without records is empty.
	Notes   func() map[protocol.NodeID][]byte
	History func() protocol.History
}
