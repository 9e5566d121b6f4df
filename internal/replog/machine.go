package replog

import (
	"io"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Machine is the state that committed records build. Its files are in Config.Dir. Apply, Check, Export
// and one of Save and Import may run concurrently. Load and Copy.Install never overlap Apply or Save.
type Machine interface {
	// Load replaces the state by the saved one, and returns the lineage of the records that it reflects;
	// nil if nothing is saved. The Machine may keep log.
	Load(log Reader) (protocol.Lineage, error)
	// Check returns an error for a change that Apply could not read.
	Check(change []byte) error
	// Apply applies consecutive records, begin records included. If the disk is full, it returns that
	// error, and gets the same records again. Any other error stops the DB.
	Apply(records []Record) error
	// Save makes the state durable. It returns the last record that the Machine will never need again, and
	// how many bytes of log are worth keeping to avoid the next save or a copy.
	Save() (upTo protocol.LSN, worth int64, err error)
	// Export returns a state that is at least as new as the saved one, and its approximate size.
	Export() (state io.ReadCloser, size int64, err error)
	// Import checks what Export has returned on another node, and stores it beside the present state.
	Import(state io.Reader) (Copy, error)
}

// Copy is a state that a Machine has imported and does not use yet.
type Copy struct {
	Lineage protocol.Lineage
	// Install replaces the present and the saved state. A crash leaves one of the two whole.
	Install func() error
	// Drop removes the copy instead.
	Drop func()
}

// Reader returns a flushed record. The error is io.EOF if the log does not have it.
type Reader func(protocol.LSN) (Record, error)

// Extend returns the lineage of a log after one more record. Like append, it may modify l.
func Extend(l protocol.Lineage, next protocol.Position) protocol.Lineage {
	if n := len(l); n > 0 && l[n-1].Epoch == next.Timeline {
		l[n-1].End = next.LSN
		return l
	}
	return append(l, protocol.Segment{Epoch: next.Timeline, End: next.LSN})
}

// Last returns the position of the last record of a lineage.
func Last(l protocol.Lineage) protocol.Position {
	if len(l) == 0 {
		return protocol.Position{}
	}
	return protocol.Position{Timeline: l[len(l)-1].Epoch, LSN: l[len(l)-1].End}
}

// End returns the position of the stopped DB in dir, whose Machine has saved a lineage.
func End(dir string, saved protocol.Lineage) (protocol.Position, error) {
	end := Last(saved)
	if !exists(filepath.Join(dir, jsonlstore.LogFile)) {
		return end, nil
	}
	stats, err := jsonlstore.Stat(dir)
	if n := len(stats.Terms); n > 0 && protocol.LSN(stats.Last) > end.LSN {
		end = protocol.Position{Timeline: protocol.Epoch(stats.Terms[n-1].Term), LSN: protocol.LSN(stats.Last)}
	}
	return end, err
}
