package embedded

import (
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/protocol"
)

// readOnlyDisk is a file system that can become read-only.
type readOnlyDisk struct {
	vfs.FS
	is atomic.Bool
}

func (d *readOnlyDisk) OpenReadWrite(name string) (vfs.File, error) {
	if d.is.Load() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EROFS}
	}
	return d.FS.OpenReadWrite(name)
}

// A primary on a read-only file system closes itself and says why. Its host opens it again after the repair.
//
//test:long
func TestNodeFailsInItsHost(t *testing.T) {
	t.Parallel()
	c := Start(t)
	id := c.Primary(protocol.NoNode)%3 + 1
	closed := c.Nodes[id]
	if c.Stop(id); !errors.Is(closed.Err(), ha.ErrClosed) || errors.Is(closed.Err(), ha.ErrFailed) {
		t.Errorf("after Close: %v", closed.Err())
	}
	<-closed.Done()
	prepared, err := ha.Prepare(c.Context(), c.Config(id))
	if err != nil {
		t.Fatal(err)
	}
	disk, db := &readOnlyDisk{FS: vfs.OS{}}, &Database{}
	files(prepared).Room.Disk = disk
	n, err := prepared.Open(c.Context(), db)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	Await(t, "the node is primary", func() bool {
		return n.Probe(api.ProbePrimary).OK || n.Switchover(c.Context(), id) == nil && n.Err() != nil
	})

	disk.is.Store(true)
	select {
	case <-n.Done():
	case <-c.Context().Done():
		t.Fatal("the node has not failed")
	}
	if _, open := n.Guard().Epoch(); open {
		t.Error("the guard is open")
	}
	for _, name := range []string{api.ProbePrimary, api.ProbeReplica, api.ProbeLeader, api.ProbeReady, api.ProbeHealth} {
		if p := n.Probe(name); p.OK || !strings.Contains(p.Reason, "read-only") {
			t.Errorf("probe %s: %+v", name, p)
		}
	}
	if s := n.Status(); !strings.Contains(s.Halted, "read-only") || s.Blocked == "" || s.Role == protocol.RolePrimary {
		t.Errorf("status: %+v", s)
	}
	c.Primary(id)
	Await(t, "the node has released its port and its files", func() bool {
		again, err := ha.Prepare(c.Context(), c.Config(id))
		return err == nil && again.Close() == nil
	})
	_, proposed := n.Propose(c.Context(), command.UpdateConfig{Key: "k", Value: "v"})
	var watched error
	for _, watched = range n.Watch(c.Context(), fsm.Filter{}, fsm.Cursor{}) {
		t.Log("the watch has returned", watched)
	}
	for _, err := range []error{n.Err(), proposed, watched, n.Close()} {
		if !errors.Is(err, ha.ErrFailed) || !errors.Is(err, syscall.EROFS) || strings.Contains(err.Error(), "free") {
			t.Errorf("got %v, want the failure", err)
		}
	}
	if db.primary != 0 {
		t.Error("the database was not demoted")
	}
	c.start(id)
	c.Primary(protocol.NoNode)
}
