package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// restoredCluster is the state machine of a cluster with node 1.
type restoredCluster struct {
	*FSM
	t *testing.T
}

var restoreTime = time.Unix(1_800_000_000, 0)

func newRestoredCluster(t *testing.T, name string) restoredCluster {
	c := restoredCluster{New(nil), t}
	c.commit(command.AddNode{NodeID: 1, Address: "a:1"})
	c.put(timingKey, name)
	return c
}

func (c restoredCluster) commit(cmd command.Command) Result {
	c.t.Helper()
	data, err := command.Encode(cmd)
	result, _ := c.Apply(&raft.Log{Index: c.Applied() + 1, Term: 1, Data: data}).(Result)
	if err := errors.Join(err, result.Err()); err != nil {
		c.t.Fatal(err)
	}
	return result
}

func (c restoredCluster) put(key, value string) uint64 {
	return c.commit(command.KvWrite{Key: []byte(key), Value: []byte(value)}).Index
}

func (c restoredCluster) carryOut(plan RestorePlan, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
	if plan.NewRevisions != nil {
		c.commit(plan.NewRevisions)
	}
	for _, phase := range plan.Phases {
		for cmd := range phase {
			c.commit(cmd)
		}
	}
}

func TestRestoreEndsEarlierRevisions(t *testing.T) {
	lost := newRestoredCluster(t, "lost")
	lost.put("lock", "saved")
	backup := lost.view()
	held := lost.put("lock", "after the backup")
	// Each cluster is lost in turn, and restored from the same backup.
	for round, mutant := range []bool{false, false, true} {
		c := newRestoredCluster(t, fmt.Sprint(round))
		c.put("lock", "saved") // the restore does not write it
		plan, err := c.view().PlanRestore(backup, RestoreOptions{}, 0, restoreTime.Add(time.Duration(round)*time.Second))
		if mutant {
			plan.NewRevisions = nil
		}
		c.carryOut(plan, err)
		_, err = c.Updates().Watch(Filter{}, From(held+1))
		now := c.view().KVRevision([]byte("lock"))
		if errors.Is(err, ErrCompacted) == mutant || (now > held) == mutant {
			t.Errorf("mutant: %v: revision %d after %d; the watch gets %v", mutant, now, held, err)
		}
		held = c.put("lock", "later")
	}
}

func TestNewRevisionsAgreeInReadsWatchesAndSnapshots(t *testing.T) {
	c := newRestoredCluster(t, "new")
	c.put("old", "v")
	c.put(command.RevisionOffsetKey, "1000")
	c.put(command.RevisionOffsetKey, "5") // it never goes back
	w, err := c.Updates().Watch(Filter{}, From(c.view().Revision()+1))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]uint64{"old": 1004, "a": c.put("a", "v"), "z": c.put("z", "v"), "ha/x": c.put("ha/x", "v"), "no": 0}
	if updates, err := w.Next(t.Context()); err != nil || updates[0].Revision != 1006 || want["ha/x"] != c.Applied() {
		t.Errorf("%+v, %v, %v", updates, err, want)
	}
	var text bytes.Buffer
	written := c.view().WriteSnapshot(&text)
	read, err := ReadSnapshot(&text)
	if written != nil || err != nil || !read.equal(c.view()) || read.Revision() != 1008 {
		t.Fatal(written, err)
	}
	for key, revision := range want {
		if entry, _ := read.KVGet([]byte(key)); entry.Revision != revision || c.view().KVRevision([]byte(key)) != revision {
			t.Errorf("%s has revision %d, want %d", key, entry.Revision, revision)
		}
	}
}

func TestRestoreOfOwnBackupKeepsWatches(t *testing.T) {
	c := newRestoredCluster(t, "own")
	backup := c.view()
	c.commit(command.UpdateConfig{Key: "later", Value: "v"})
	plan, err := c.view().PlanRestore(backup, RestoreOptions{}, 2, restoreTime)
	if err != nil || plan.NewRevisions != nil || len(plan.Notes) != 1 || !strings.Contains(plan.Notes[0], `"later"`) {
		t.Errorf("%+v, %v", plan, err)
	}
	if plan, _ := backup.PlanRestore(c.view(), RestoreOptions{}, 0, restoreTime); plan.NewRevisions == nil {
		t.Error("a cluster that has gone back in time uses revisions again")
	}
}

func TestRestoreSaysFirstWhichShardsItLacks(t *testing.T) {
	old, c := newRestoredCluster(t, "old"), newRestoredCluster(t, "new")
	old.commit(command.AddNode{NodeID: 4, Address: "d:1"})
	old.commit(command.AssignShard{TableID: 7, NodeID: 4})
	plan := func(o RestoreOptions) (RestorePlan, error) {
		return c.view().PlanRestore(old.view(), o, 0, restoreTime)
	}
	for _, moves := range []map[protocol.NodeID]protocol.NodeID{nil, {4: 9}} {
		if _, err := plan(RestoreOptions{MoveShards: moves}); !errors.Is(err, ErrRefused) {
			t.Errorf("%v: %v", moves, err)
		}
	}
	if p, err := plan(RestoreOptions{Partial: true}); err != nil || !strings.HasPrefix(p.Notes[0], "1 of 1 shard") {
		t.Errorf("%+v, %v", p, err)
	}
	c.carryOut(plan(RestoreOptions{MoveShards: map[protocol.NodeID]protocol.NodeID{4: 1}}))
	got := c.view().Shards()
	if !slices.Equal(got, []Shard{{TableID: 7, NodeID: 1}}) || old.view().Shards()[0].NodeID != 4 {
		t.Errorf("the shards are %v", got)
	}
}

func TestRestoreIntoAFullState(t *testing.T) {
	large := strings.Repeat("x", 500)
	for name, fill := range map[string]command.Command{
		"a key has grown":     command.KvWrite{Key: []byte("z"), Value: []byte(large + large)},
		"a setting has grown": command.UpdateConfig{Key: "z", Value: large + large},
		"a setting is new":    command.UpdateConfig{Key: "new", Value: large + large},
	} {
		old, c := newRestoredCluster(t, "old"), newRestoredCluster(t, "new")
		for _, each := range []restoredCluster{old, c} {
			each.put("z", "")
			each.commit(command.UpdateConfig{Key: "z"})
		}
		old.put("a", large)
		old.commit(command.UpdateConfig{Key: "a"})
		c.commit(fill)
		shared := MaxDataSize - c.state.dataSize // stands for keys that both have
		old.state.dataSize, c.state.dataSize = old.state.dataSize+shared, MaxDataSize
		mutant := c.view() // it takes the commands as they come
		if first := slices.Collect(mutant.Difference(old.view()))[0]; mutant.execute(first).Refused == "" {
			t.Fatalf("%s: the state is not full", name)
		}
		c.carryOut(c.view().PlanRestore(old.view(), RestoreOptions{Partial: name == "a setting is new"}, 0, restoreTime))
		if left := slices.Collect(c.view().Difference(old.view())); len(left) > 0 {
			t.Errorf("%s: %d commands are left", name, len(left))
		}
	}
}
