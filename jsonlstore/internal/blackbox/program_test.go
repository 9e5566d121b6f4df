package blackbox

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// programMachine is a machine whose store finds the program's snapshots: through the option, or as files.
type programMachine struct {
	machine
	snapshots raft.SnapshotStore
	option    bool
	parts     int64
}

func (m programMachine) Open() (logstore.Store, error) {
	opts := []Option{inParts(m.fs, m.parts)}
	if m.option {
		opts = append(opts, WithSnapshots(m.snapshots))
	} else {
		all, _ := m.snapshots.List()
		for _, meta := range all {
			text, _ := json.Marshal(meta)
			m.fs.Put(filepath.Join(memDir, "..", "snapshots", meta.ID, "meta.json"), text)
		}
	}
	s, err := Open(memDir, opts...)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (m programMachine) AfterCrash(seed uint64) storetest.Machine {
	m.machine = m.machine.AfterCrash(seed).(machine)
	return m
}

func runProgram(t *testing.T, option bool, parts int64) {
	t.Parallel()
	storetest.RunProgram(t, func(_ testing.TB, snapshots raft.SnapshotStore) storetest.Machine {
		return programMachine{machine{memfs.New()}, snapshots, option, parts}
	})
}

func TestProgramCrashesAtEveryOperation(t *testing.T) { runProgram(t, false, 0) }

//test:long
func TestProgramCrashesAtEveryOperationWithParts(t *testing.T) { runProgram(t, true, 300) }
