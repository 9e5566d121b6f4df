package wal

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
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

// SystemOf returns the system identifier of a data directory, or "". If pg_control is damaged, the WAL still has it.
func SystemOf(data string) string {
	if control, err := ReadControlHead(data); err == nil {
		return control.System
	}
	w, _ := Open(data) // the follower reports the damage
	return w.system
}
