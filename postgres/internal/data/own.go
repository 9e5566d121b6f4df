package data

import (
	"io"

	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxHistories is how many history files a relay asks for in advance. The receiver fetches any others one by one.
const maxHistories = 32

// OwnWAL implements stream.OwnWAL.
type OwnWAL struct {
	Role  *role.State
	Store *Store
}

// Lacks implements stream.OwnWAL.
func (o OwnWAL) Lacks(epoch protocol.Epoch) []protocol.Epoch {
	return wal.LackingHistories(o.Store.Server.Data(), epoch, maxHistories)
}

// Head implements stream.OwnWAL. Data that was just rewound, copied or restored has none: its timelines say nothing
// about its files yet.
func (o OwnWAL) Head(epoch, timeline protocol.Epoch, from protocol.LSN) (io.ReadCloser, protocol.LSN) {
	t, held := o.Role.Look().Target, o.Store.Look()
	if !t.Named() || t.Epoch() != epoch || held.Rejoin != nil || held.Origin.Foreign != "" {
		return nil, 0
	}
	file, until := o.Store.WAL.Head(t.Lineage, timeline, from)
	if file == nil {
		return nil, 0
	}
	return file, until
}

// Gap implements stream.OwnWAL. Data that rejoins confirms nothing.
func (o OwnWAL) Gap(timeline protocol.Epoch, from protocol.LSN) bool {
	return o.Store.Look().Rejoin == nil && o.Store.WAL.Gap(timeline, from)
}
