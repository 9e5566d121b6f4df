package wal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Values of DBState in PostgreSQL's pg_control.h.
const (
	ShutDown           = 1
	shutDownInRecovery = 2
	InProduction       = 6
)

// ControlHead is the beginning of pg_control, which has the same layout in all supported versions.
// A failover reads it, and has no time to start pg_controldata.
type ControlHead struct {
	System     string // identifies a database and all its copies
	State      uint32
	Checkpoint protocol.LSN
}

func (c ControlHead) Clean() bool { return c.State == ShutDown || c.State == shutDownInRecovery }

func ControlPath(data string) string { return filepath.Join(data, "global", "pg_control") }

func ReadControlHead(data string) (ControlHead, error) {
	const stateAt, checkpointAt, size = 16, 32, 40
	head, err := files.Head(ControlPath(data), size)
	if err != nil {
		return ControlHead{}, err
	}
	if binary.NativeEndian.Uint64(head) == 0 {
		return ControlHead{}, fmt.Errorf("%s has no system identifier", ControlPath(data))
	}
	return ControlHead{
		System:     strconv.FormatUint(binary.NativeEndian.Uint64(head), 10),
		State:      binary.NativeEndian.Uint32(head[stateAt:]),
		Checkpoint: protocol.LSN(binary.NativeEndian.Uint64(head[checkpointAt:])),
	}, nil
}

// NameTimeline makes the control file of a stopped server name a later timeline as that of its last checkpoint, until
// undo is called. No server may start on the data meanwhile.
//
// The pg_rewind of version 15 reads the history of that timeline only. A replica has no checkpoint of a new timeline
// for minutes, and pg_rewind then fails where the timeline begins. Later versions take the timeline of the last record.
func NameTimeline(data string, timeline protocol.Epoch, owner files.Account) (undo func() error, _ error) {
	const timelineAt, wordSize = 48, 4
	path, order, table := ControlPath(data), binary.NativeEndian, crc32.MakeTable(crc32.Castagnoli)
	original, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for end := timelineAt + wordSize; end+wordSize <= len(original); end += wordSize { // the checksum is the last field
		if order.Uint32(original[end:]) != crc32.Checksum(original[:end], table) {
			continue
		}
		if protocol.Epoch(order.Uint32(original[timelineAt:])) >= timeline {
			return func() error { return nil }, nil
		}
		named := slices.Clone(original)
		order.PutUint32(named[timelineAt:], uint32(timeline)) //nolint:gosec // the ID of a timeline
		order.PutUint32(named[end:], crc32.Checksum(named[:end], table))
		return func() error { return owner.WriteFile(path, original) }, owner.WriteFile(path, named)
	}
	return nil, fmt.Errorf("%s has no valid checksum", path)
}

// SystemOf returns the system identifier of a data directory, or "". If pg_control is damaged, the WAL still has it.
func SystemOf(data string) string {
	if control, err := ReadControlHead(data); err == nil {
		return control.System
	}
	w, _ := Open(data) // the follower reports the damage
	return w.system
}
