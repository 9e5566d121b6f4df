package archive

import (
	"os"

	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// recordFile has the memory of a node. It lies beside the data, so that it outlives a rewind and a copy.
const recordFile = "archived"

// memory is the contents of the recordFile.
type memory struct {
	archiving.Record
	Major int `json:"major,omitempty"` // of the database
	// Led is the timeline whose marks in archive_status this server has made as primary, or 0.
	Led protocol.Epoch `json:"led,omitempty"`
	// Off is the last segment that this server has begun as a primary that did not archive.
	Off archiving.File `json:"off,omitzero"`

	unsaved bool // the last save has failed
}

// load reads the recordFile. If that is damaged, the other nodes have the record.
func load(home *process.Home) (m memory) {
	if err := home.Load(recordFile, &m); err != nil {
		home.Log.Warn("cannot read which files the archive has; the other nodes will tell", "error", err)
		return memory{}
	}
	if m.Files = m.Files.With(); m.System == "" {
		m.Led = ledUnrecorded(home)
	}
	return m
}

// ledUnrecorded returns memory.Led for data that a release without records has left. A rewind, a copy and a restore
// bring another server's marks, and each leaves a backup label.
func ledUnrecorded(home *process.Home) protocol.Epoch {
	var led data.Mark
	ended, err := os.Stat(home.Path(data.LedFile))
	if err != nil || home.Load(data.LedFile, &led) != nil {
		return 0
	}
	label, err := os.Stat(home.DataPath(process.LabelFile + ".old"))
	if err == nil && label.ModTime().After(ended.ModTime()) {
		return 0
	}
	return led.Timeline
}

// identify begins a new record if the data is of another database.
func (m *memory) identify(system string, major int) {
	if m.System != system && m.System != "" {
		*m = memory{Record: archiving.Record{Upgraded: m.Since != 0 && m.Major < major}}
	}
	m.System, m.Major = system, major
}

// learn merges what this node has observed itself.
func (m *memory) learn(r archiving.Record) {
	r.System = m.System
	m.Record = m.Merge(r)
}

// save writes the recordFile if it has changed. The node goes on after an error, because archiving frees a full disk.
func (m *memory) save(home *process.Home) {
	if m.System == "" {
		return
	}
	err := home.Save(recordFile, m)
	if err != nil && !m.unsaved {
		home.Log.Warn("cannot record which files the archive has", "error", err)
	}
	m.unsaved = err != nil
}
