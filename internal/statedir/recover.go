package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	floorName   = "fencing.json"
	receiptName = "recovery.json"
)

// Survivor is the state directory of a stopped node whose cluster has lost its majority.
type Survivor struct {
	core.Survey
	Dir       string             `json:"dir"`
	LastWrite time.Time          `json:"last_write"` // to Raft's log; zero: unknown
	Position  *protocol.Position `json:"position"`   // where the database's log ends; nil: unknown
	Others    Others             `json:"others"`
	// Objection is why the nodes that run rule a recovery out.
	Objection string `json:"objection,omitempty"`
	// LogicalSlots are those whose consumers the recovery stops. The caller fills them in.
	LogicalSlots []string `json:"logical_slots,omitempty"`

	remains core.Remains
	files   *Files
}

// RaftPosition is the place of an entry in Raft's log.
type RaftPosition struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Receipt describes a recovery.
type Receipt struct {
	At      time.Time         `json:"at"`
	Node    protocol.NodeID   `json:"node"`
	GivenUp []protocol.NodeID `json:"given_up"` // the other voters
	Backup  string            `json:"backup"`   // copy of the state directory as it was
	// Acknowledged writes may be missing after these places, without an upper limit. A later term or
	// timeline is after an earlier one, whatever the index or LSN.
	Raft     RaftPosition       `json:"missing_after_raft"`
	Position *protocol.Position `json:"missing_after_position"`      // in the database; nil: ask the database
	Shards   []fsm.Shard        `json:"unassigned_shards,omitempty"` // those of the other nodes
}

// OpenSurvivor reads the state directory ha/node-N of a stopped node. It locks the directory until
// Close. position returns where the database's log ends, or nil if that is unknown.
func OpenSurvivor(dir string, position func() (*protocol.Position, error), peers Peers) (s *Survivor, err error) {
	name, is := strings.CutPrefix(filepath.Base(dir), "node-")
	id, err := protocol.ParseNodeID(name)
	if !is || err != nil {
		return nil, fmt.Errorf("%s is not the state directory of a node: want ha/node-N in a data directory", dir)
	}
	if _, err := os.Stat(filepath.Join(dir, floorName)); err != nil { // opening the log would create it
		return nil, fmt.Errorf("%s has no state of a node: %w", dir, err)
	}
	s = &Survivor{Dir: dir, files: &Files{dir: dir}}
	if s.files.Log, err = jsonlstore.Open(dir, jsonlstore.WithForeignCommands(command.Normalize)); err != nil {
		return nil, err
	}
	if err := s.read(id, position); err != nil {
		return nil, errors.Join(fmt.Errorf("read %s: %w", dir, err), s.Close())
	}
	if s.Others, err = askOthers(s.Survey, peers); err != nil {
		return nil, errors.Join(fmt.Errorf("ask the other nodes: %w", err), s.Close())
	}
	if err := askEveryone(s.Survey, peers); err != nil {
		s.Objection = err.Error()
	}
	return s, nil
}

func (s *Survivor) read(id protocol.NodeID, position func() (*protocol.Position, error)) error {
	floor, err := fencing.OpenFloor(filepath.Join(s.Dir, floorName))
	if err != nil {
		return err
	}
	identity, err := loadIdentity(s.Dir)
	if err != nil {
		return err
	}
	restoreSnapshotForms(s.Dir, hclog.NewNullLogger())
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(s.Dir, snapshotsKept, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	epoch := floor.Current().Epoch
	if s.Position, err = position(); err != nil {
		return fmt.Errorf("the log of the database: %w", err)
	}
	if s.Position != nil {
		epoch = max(epoch, s.Position.Timeline)
	}
	s.remains = core.Remains{Local: id, Identity: identity, SaveIdentity: s.files.SaveIdentity,
		Stores: consensus.Stores{Log: s.files.Log, Stable: s.files.Log, Snapshots: snapshots, Epoch: epoch}}
	if s.Position != nil {
		s.remains.Position = *s.Position
	}
	if s.Survey, err = s.remains.Survey(); err != nil {
		return err
	}
	// The time of the file would be that of this command, because opening the log writes to it.
	var last raft.Log
	if err := s.files.Log.GetLog(s.Index, &last); err == nil {
		s.LastWrite = last.AppendedAt.UTC()
	} else if !errors.Is(err, raft.ErrLogNotFound) { // a snapshot may have replaced the whole log
		return err
	}
	return nil
}

// Check returns why Recover would refuse, or nil.
func (s *Survivor) Check(lost []protocol.NodeID) error {
	if err := s.Others.check(s.Voters, lost); err != nil {
		return err
	}
	if s.Objection != "" {
		return errors.New(s.Objection)
	}
	receipt := filepath.Join(s.Dir, receiptName)
	if _, err := os.Stat(receipt); err == nil && len(s.Voters) == 1 {
		return fmt.Errorf("node %s is a cluster of its own already: start it. What may be missing is in %s",
			s.Node, receipt)
	}
	return nil
}

// Recover makes the directory a cluster of one node; see core.Remains.Recover. It first copies the
// directory, and finally stores the receipt in it. It does nothing if a majority of the voters may run,
// because those nodes would stop when they hear of the new cluster. lost are nodes that certainly do
// not run any more.
func (s *Survivor) Recover(reason string, lost []protocol.NodeID) (Receipt, error) {
	if err := s.Check(lost); err != nil {
		return Receipt{}, err
	}
	receipt := filepath.Join(s.Dir, receiptName)
	now := time.Now().UTC()
	r := Receipt{At: now, Node: s.Node, Backup: s.Dir + ".before-recovery-" + now.Format("20060102T150405Z"),
		Raft: RaftPosition{s.LogTerm, s.Index}, Position: s.Position, Shards: s.Shards}
	for _, id := range s.Voters {
		if id != s.Node {
			r.GivenUp = append(r.GivenUp, id)
		}
	}
	if err := copyDir(r.Backup, s.Dir); err != nil {
		return r, fmt.Errorf("copy the state directory: %w", err)
	}
	if err := os.Remove(receipt); err != nil && !errors.Is(err, fs.ErrNotExist) { // of an earlier recovery
		return r, err
	}
	if err := s.remains.Recover(s.Survey, fsm.Mark{At: now, Node: s.Node, Reason: reason}); err != nil {
		return r, fmt.Errorf("%w: the directory as it was is in %s", err, r.Backup)
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return r, err
	}
	return r, replaceFile(s.Dir, receiptName, text)
}

// KeepState stores a backup of the replicated state beside the state directory, durably, and returns its path.
func (f *Files) KeepState(write func(io.Writer) error) (string, error) {
	path := durable.AsideName(f.dir, "before-recovery") + ".snapshot"
	return path, durable.Replace(path, write)
}

// Close unlocks the directory.
func (s *Survivor) Close() error { return s.files.Log.Close() }

// copyDir copies a directory, durably. Only its owner can read the copy.
func copyDir(to, from string) error {
	const ownerOnly fs.FileMode = 0o700
	if err := os.Mkdir(to, ownerOnly); err != nil {
		return err
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	return filepath.WalkDir(to, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return durable.Sync(path)
	})
}
