package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// The leader hangs just before a follower receives a write. The write succeeds as soon as
// there is another leader.
func TestFollowerTurnsToTheNextLeader(t *testing.T) {
	slow(t)
	const bound = 3 * time.Second
	n := startNodes(t, 3)
	n.makePrimary(1)
	write := func() (response, error) {
		return n.ask(within(t, patience), 2, http.MethodPut, "/v1/kv/key", "value") // 5 s by default
	}
	if r, err := write(); err != nil || r.status != http.StatusOK {
		t.Fatalf("control: writing through node 2: %v, status %d: %s", err, r.status, r.body)
	}
	before, err := n.Status(t.Context(), 1)
	n.must(err)
	n.must(n.Pause(1))
	began := time.Now()
	done := make(chan response, 1)
	go func() {
		r, _ := write()
		done <- r
	}()
	_, err = n.WaitPrimary(within(t, patience), before.Epoch)
	n.must(err)
	elected := time.Since(began)
	if r := <-done; r.took > bound {
		misbehaved(t, "a write through a follower waits", "%v, status %d, though there was a new primary after %v",
			r.took.Round(time.Millisecond), r.status, elected.Round(10*time.Millisecond))
	}
}

// A switchover to a node that does not run fails at once, whichever node is asked for it.
func TestSwitchoverToDeadNodeFailsAtOnce(t *testing.T) {
	slow(t)
	const bound = 2 * time.Second
	n := startNodes(t, 3, patient...) // a failover would end the wait
	n.makePrimary(1)
	n.must(n.Kill(3))
	switchover := func(via protocol.NodeID) response {
		r, err := n.ask(within(t, patience), via, http.MethodPost, "/v1/switchover?timeout=10s", `{"to":3}`)
		n.must(err)
		if r.status == http.StatusOK {
			t.Fatalf("a node that does not run is primary: %s", r.body)
		}
		return r
	}
	if r := switchover(1); r.took > bound {
		t.Fatalf("control: sent to the primary, it fails after %v", r.took)
	}
	if r := switchover(2); r.took > bound {
		misbehaved(t, "a switchover to a dead node takes long to fail", "%v, status %d",
			r.took.Round(100*time.Millisecond), r.status)
	}
}

// A database with several epochs in its log joins a new cluster. The first primary
// appears as quickly as with an empty database.
func TestOldDatabaseInNewClusterStartsAtOnce(t *testing.T) {
	slow(t)
	const changes, bound = 20, 3 * time.Second
	n := startNodes(t, 3)
	firstPrimary := func() time.Duration {
		for _, node := range n.Nodes() {
			n.must(n.Kill(node.ID))
			n.must(os.RemoveAll(filepath.Join(node.DataDir, "ha")))
		}
		began := time.Now()
		n.must(n.StartAll())
		_, err := n.WaitPrimary(within(t, patience), 0)
		n.must(err)
		return time.Since(began).Round(time.Millisecond)
	}
	if took := firstPrimary(); took > bound {
		t.Fatalf("control: the first primary after %v", took)
	}
	for i := range changes {
		n.makePrimary(protocol.NodeID(1 + i%3))
	}
	epoch := settle(t, n.Cluster).Epoch
	if took := firstPrimary(); took > bound {
		t.Fatalf("the first primary after %v, with a database of epoch %d", took, epoch)
	}
}

// A node whose peers are down reports that in one log line, and does not fill the disk
// with its log.
func TestNodeWithoutQuorumLogsLittle(t *testing.T) {
	slow(t)
	const period, daily = 10 * time.Second, 1 // MB a day
	n := startNodes(t, 3)
	n.must(n.Kill(2))
	n.must(n.Kill(3))
	await(t, "node 1 has no primary", func() bool {
		s, err := n.Status(t.Context(), 1)
		return err == nil && s.Primary == protocol.NoNode
	})
	logged := func() string {
		log, err := os.ReadFile(n.Node(1).LogPath)
		n.must(err)
		return string(log)
	}
	time.Sleep(period) // the first attempts may be logged
	before := logged()
	time.Sleep(period) // the test measures a rate
	after := logged()
	perDay := float64(len(after)-len(before)) * float64(24*time.Hour/period) / 1e6
	plain := false
	for line := range strings.Lines(after) {
		plain = plain || strings.Contains(line, "no quorum") && strings.Contains(line, "2 and 3")
	}
	if perDay > daily || !plain {
		misbehaved(t, "the log is long and does not name the reason", "%.0f MB a day, a plain line: %v", perDay, plain)
	}
}

// Clients that ask for long lists and do not read them cost the node little memory.
func TestUnreadListsCostLittleMemory(t *testing.T) {
	slow(t)
	const lists, values, valueLen, bound = 16, 32, 128 << 10, 8 // MiB for each list
	n := startNodes(t, 1)
	for i := range values {
		n.putKey(1, fmt.Sprintf("key-%d", i), strings.Repeat("\x01", valueLen))
	}
	pid := n.PID(1)
	before := memory(t, pid, "VmRSS")
	for range lists {
		n.sendRaw("GET /v1/kv?limit=1000 HTTP/1.1\r\nHost: localhost\r\n\r\n")
	}
	var each int64
	if holdsWithin(t, 5*time.Second, func() bool {
		each = max(each, (memory(t, pid, "VmRSS")-before)/lists>>20)
		return each > bound
	}) {
		holdsWithin(t, time.Second, func() bool { // measure for another second, because it still grows
			each = max(each, (memory(t, pid, "VmRSS")-before)/lists>>20)
			return false
		})
		misbehaved(t, "a client that does not read uses up memory", "%d MiB for each list", each)
	}
}
