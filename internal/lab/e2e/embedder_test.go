package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// embedderEnv makes the test binary a server that embeds package ha, with a database that can be made to misbehave.
const embedderEnv = "AIONDB_E2E_EMBEDDER"

// Kinds of misbehaviour. Each lasts while a file of that name is in the node's data
// directory.
const (
	slowToPromote = "slow-to-promote" // Promote takes promotionTime
	unavailable   = "unavailable"     // Position and Promote fail
	recovering    = "recovering"      // Position and Promote return ErrStarting
	deafInDemote  = "deaf-in-demote"  // Demote does not return when it names a primary, even if its context has ended
)

// promotionTime is how long a promotion takes if the database must first write a
// checkpoint.
const promotionTime = 6 * time.Second

var errUnavailable = errors.New("the database takes no connections")

// available returns an error while the database is unavailable or recovering.
func (d *strangeDatabase) available() error {
	switch {
	case d.is(unavailable):
		return errUnavailable
	case d.is(recovering):
		return ha.ErrStarting
	}
	return nil
}

// embed runs such a server until its standard input ends.
func embed() error {
	s, err := settings.Load(settings.Register(flag.NewFlagSet("", flag.ContinueOnError)), os.Environ())
	if err != nil {
		return err
	}
	s.Node.Logger = hclog.New(&hclog.LoggerOptions{Level: s.LogLevel})
	node, err := ha.Open(context.Background(), s.Node, &strangeDatabase{dir: s.Node.DataDir})
	if err != nil {
		return err
	}
	server := http.Server{Addr: s.APIAddr, Handler: node.Handler()}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		_ = server.Close()
	}()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// strangeDatabase is a database without data that misbehaves on request.
type strangeDatabase struct {
	dir string

	mu    sync.Mutex
	floor protocol.Epoch
}

func (d *strangeDatabase) is(strange string) bool {
	_, err := os.Stat(filepath.Join(d.dir, strange))
	return err == nil
}

func (d *strangeDatabase) Position(context.Context) (protocol.Position, error) {
	return protocol.Position{}, d.available()
}

func (d *strangeDatabase) Fence(_ context.Context, epoch protocol.Epoch) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.floor = max(d.floor, epoch)
	return nil
}

func (d *strangeDatabase) Promote(ctx context.Context, p ha.Promotion) error {
	if err := d.available(); err != nil {
		return err
	}
	if d.is(slowToPromote) {
		select {
		case <-time.After(promotionTime):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.Epoch < d.floor {
		return fmt.Errorf("epoch %d is fenced off by %d", p.Epoch, d.floor)
	}
	return nil
}

func (d *strangeDatabase) Demote(_ context.Context, to ha.Demotion) error {
	for to.Primary != protocol.NoNode && d.is(deafInDemote) {
		time.Sleep(pollEvery)
	}
	return nil
}

// startEmbedders starts three servers that embed package ha.
func startEmbedders(t *testing.T) *nodes {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	n := launchNodes(t, localcluster.Config{Nodes: 3, Binary: self, Env: []string{embedderEnv + "=1"}})
	n.empty = true
	agreed(t, n.Cluster)
	return n
}

// make makes the database of a node misbehave.
func (n *nodes) make(id protocol.NodeID, strange string) {
	n.t.Helper()
	n.must(os.WriteFile(filepath.Join(n.Node(id).DataDir, strange), nil, 0o600))
}

// cure ends the misbehaviour.
func (n *nodes) cure(id protocol.NodeID, strange string) {
	n.t.Helper()
	n.must(os.Remove(filepath.Join(n.Node(id).DataDir, strange)))
}

// primaryWithin waits for a primary of a later epoch. It returns how long that took and
// whether there was one in time.
func (n *nodes) primaryWithin(d time.Duration, after protocol.Epoch) (took time.Duration, ok bool) {
	n.t.Helper()
	began := time.Now()
	_, err := n.WaitPrimary(within(n.t, d), after)
	if exited := n.Exited(); exited != nil {
		n.t.Fatal(exited)
	}
	return time.Since(began).Round(time.Millisecond), err == nil
}

// A database may take several seconds to become primary.
func TestSlowPromotionComesToItsEnd(t *testing.T) {
	slow(t)
	const bound = 2 * promotionTime
	n := startEmbedders(t)
	old := agreed(t, n.Cluster)
	n.must(n.Kill(old.NodeID))
	if took, ok := n.primaryWithin(patience, old.Epoch); !ok {
		t.Fatalf("control: no primary after %v with fast databases", took)
	}
	n.must(n.Start(old.NodeID))
	old = agreed(t, n.Cluster)
	for _, node := range n.Nodes() {
		n.make(node.ID, slowToPromote)
	}
	n.must(n.Kill(old.NodeID))
	if took, ok := n.primaryWithin(bound, old.Epoch); !ok {
		t.Errorf("no primary for %v, with promotions that take %v", took, promotionTime)
	}
}

// The primary's database dies, but its node continues to run. Another node becomes
// primary.
func TestPrimaryWithDeadDatabaseIsReplaced(t *testing.T) {
	slow(t)
	const bound = 10 * time.Second
	n := startEmbedders(t)
	n.makePrimary(1)
	before, err := n.Status(t.Context(), 1)
	n.must(err)
	n.make(1, unavailable)
	if took, ok := n.primaryWithin(bound, before.Epoch); !ok {
		t.Errorf("a primary without a database stays primary for %v, /primary %d", took, n.probe("/primary"))
	}
}

// The database of one replica hangs in Demote. When the primary dies, the other replica takes over.
func TestHangingDemoteDoesNotBlockElections(t *testing.T) {
	slow(t)
	const bound = 8 * time.Second
	n := startEmbedders(t)
	takeover := func() (time.Duration, bool) {
		n.makePrimary(1)
		before, err := n.Status(t.Context(), 1)
		n.must(err)
		n.must(n.Kill(1))
		return n.primaryWithin(bound, before.Epoch)
	}
	if took, ok := takeover(); !ok {
		t.Fatalf("control: no primary after %v", took)
	}
	n.must(n.Start(1))
	agreed(t, n.Cluster)
	n.makePrimary(3)
	n.make(2, deafInDemote)
	if took, ok := takeover(); !ok {
		t.Errorf("no primary for %v, with two of three nodes running", took)
	}
	n.cure(2, deafInDemote)
}

// All nodes restart after a power failure, and their databases take some seconds to
// recover. There is a primary soon after, within a few epochs.
func TestRecoveringDatabaseIsNotAFailedOne(t *testing.T) {
	slow(t)
	const recovery, bound, maxEpochs = 3 * time.Second, 2 * time.Second, 4
	n := startEmbedders(t)
	before := agreed(t, n.Cluster)
	blackout := func(recovery time.Duration) (time.Duration, protocol.Epoch) {
		for _, node := range n.Nodes() {
			n.must(n.Kill(node.ID))
			n.make(node.ID, recovering)
		}
		n.must(n.StartAll())
		time.Sleep(recovery)
		for _, node := range n.Nodes() {
			n.cure(node.ID, recovering)
		}
		took, ok := n.primaryWithin(patience, before.Epoch)
		if !ok {
			t.Fatalf("no primary after %v", took)
		}
		after := agreed(t, n.Cluster)
		epochs := after.Epoch - before.Epoch
		before = after
		return took, epochs
	}
	if took, epochs := blackout(0); took > bound {
		t.Fatalf("control: a primary after %v and %d epochs", took, epochs)
	}
	if took, epochs := blackout(recovery); took > bound || epochs > maxEpochs {
		t.Errorf("%d epochs spent on databases that recover for %v, and a primary %v later", epochs, recovery, took)
	}
}

// agreed waits until all running nodes follow one primary. These databases have no records to compare.
func agreed(t *testing.T, c *localcluster.Cluster) (primary localcluster.Status) {
	t.Helper()
	running := 0
	for _, n := range c.Nodes() {
		if c.Running(n.ID) {
			running++
		}
	}
	err := c.Wait(within(t, time.Minute), "every node to follow the primary", func(all []localcluster.Status) bool {
		primary = localcluster.Status{}
		for _, s := range all {
			if s.Role == protocol.RolePrimary && s.Epoch > primary.Epoch {
				primary = s
			}
		}
		return primary.NodeID != protocol.NoNode && len(all) == running && !slices.ContainsFunc(all,
			func(s localcluster.Status) bool { return s.Primary != primary.NodeID || s.Epoch != primary.Epoch })
	})
	if err != nil {
		t.Fatal(err)
	}
	return primary
}
