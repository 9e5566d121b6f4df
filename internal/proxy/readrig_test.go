package proxy

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// readsNode is what a node says about reads. Its machine leads to the server of the rig.
type readsNode struct {
	machine *machine

	mu      sync.Mutex
	state   api.ReadState
	streams map[chan struct{}]bool // each is woken at a change; true: a stop waits for it
	asked   int
}

func (n *readsNode) WatchPrimary(ctx context.Context, _ bool) iter.Seq2[api.PrimaryState, error] {
	return func(func(api.PrimaryState, error) bool) { <-ctx.Done() }
}

func (n *readsNode) Probe(context.Context, string) (api.Probe, error) {
	return api.Probe{}, errStreamEnded
}

func (n *readsNode) Reads(ctx context.Context, until protocol.Position) (api.ReadState, error) {
	n.mu.Lock()
	state := n.state
	n.asked++
	n.mu.Unlock()
	if state.Visible.Compare(until) < 0 {
		sleep(ctx, 5*time.Millisecond)
	}
	return state, nil
}

func (n *readsNode) WatchReads(ctx context.Context, _ bool) iter.Seq2[api.ReadState, error] {
	return func(yield func(api.ReadState, error) bool) {
		wake := make(chan struct{}, 1)
		n.locked(func() { n.streams[wake] = false })
		defer n.locked(func() { delete(n.streams, wake) })
		for {
			var state api.ReadState
			n.locked(func() { state = n.state; state.Awaited = state.Leaving && n.streams[wake] })
			if !yield(state, nil) {
				return
			}
			select {
			case <-wake:
			case <-time.After(readTick):
			case <-ctx.Done():
				return
			}
		}
	}
}

func (n *readsNode) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

// readRig is a proxy with an address for reads. Node 1 is primary, and nodes 2 and 3 are replicas.
type readRig struct {
	*rig         // of the address for reads
	primary *rig // of the other one
	nodes   map[protocol.NodeID]*readsNode
}

func newReadRig(t *testing.T, reads ReadConfig) *readRig {
	t.Parallel()
	return startReadRig(t, realServers(t).guarded, Config{Server: "sslmode=disable", Reads: &reads})
}

func startReadRig(t *testing.T, server string, cfg Config, first ...func(*api.PrimaryState)) *readRig {
	r := &readRig{nodes: map[protocol.NodeID]*readsNode{}}
	for id := protocol.NodeID(1); id <= 3; id++ {
		n := &readsNode{machine: newMachine(t, server), streams: map[chan struct{}]bool{}}
		n.state = api.ReadState{Node: id, Address: n.machine.Addr().String(), Primary: id == 1, Epoch: 1,
			Visible: protocol.Position{Timeline: 1, LSN: 100}}
		r.nodes[id], cfg.Nodes = n, append(cfg.Nodes, n)
	}
	var err error
	cfg.Reads.Listener, err = Listen("127.0.0.1:0")
	check(t, err)
	r.primary = startRig(t, server, "127.0.0.1:0", cfg, first...)
	r.rig = &rig{Proxy: r.primary.reads.front, t: t, server: server, address: cfg.Reads.Listener.Addr().String()}
	r.untilStanding(2, "")
	r.untilStanding(3, "")
	return r
}

func (r *readRig) untilStanding(id protocol.NodeID, obstacle string) {
	r.t.Helper()
	eventually(r.t, fmt.Sprintf("node %d has the obstacle %q", id, obstacle), func() (has bool) {
		r.reads.with(func(all *sources) {
			s := all.replicas[id]
			has = s != nil && s.standing.Load().obstacle == obstacle
		})
		return has
	})
}

// report changes the state of a node, and waits until the proxy has it.
func (r *readRig) report(id protocol.NodeID, change func(*api.ReadState)) {
	r.t.Helper()
	n := r.nodes[id]
	var state api.ReadState
	eventually(r.t, "a stream is open", func() (open bool) {
		n.locked(func() { open = len(n.streams) > 0 })
		return open
	})
	n.locked(func() {
		change(&n.state)
		state = n.state
		for wake := range n.streams {
			n.streams[wake] = state.Leaving
			select {
			case wake <- struct{}{}:
			default:
			}
		}
	})
	eventually(r.t, "the proxy has the state", func() (has bool) {
		r.reads.with(func(all *sources) {
			s := all.replicas[id]
			if has = s != nil; has {
				state.Awaited = s.state.Awaited
				has = s.state == state
			}
		})
		return has
	})
}

// leave announces the stop of a replica. The function that it returns reports whether the proxy has allowed it.
func (r *readRig) leave(id protocol.NodeID) (allowed func() bool) {
	r.t.Helper()
	r.report(id, func(s *api.ReadState) { s.Leaving = true })
	return func() bool {
		awaits := false
		r.nodes[id].locked(func() {
			for _, awaited := range r.nodes[id].streams {
				awaits = awaits || awaited
			}
		})
		return !awaits
	}
}

// restart kills the server of a replica, and reports a new one.
func (r *readRig) restart(id protocol.NodeID) {
	r.t.Helper()
	n := r.nodes[id]
	n.machine.die()
	r.until("on it", 0, func(s *session) bool { return !s.ended && !s.link.gone() && s.link.seat.source.node == id })
	n.machine = newMachine(r.t, r.server)
	r.report(id, func(s *api.ReadState) { s.Leaving, s.Address = false, n.machine.Addr().String() })
}

func (r *readRig) breakDown(id protocol.NodeID) {
	r.t.Helper()
	r.report(id, func(s *api.ReadState) { s.Fault = "a secret cause" })
}

func (r *readRig) repair(id protocol.NodeID) {
	r.t.Helper()
	r.report(id, func(s *api.ReadState) { s.Fault = "" })
}

// connectTo logs in while only one replica serves.
func (r *readRig) connectTo(id protocol.NodeID) *client {
	r.t.Helper()
	r.report(5-id, func(s *api.ReadState) { s.Address = "" })
	defer r.report(5-id, func(s *api.ReadState) { s.Address = r.nodes[5-id].machine.Addr().String() })
	c := r.connect("app")
	for _, s := range r.sessions.all() { // none moves to even out the load
		s.gate.Lock()
		s.link.seat.stays = time.Now().Add(time.Hour)
		s.gate.Unlock()
	}
	return c
}

// nodeOf runs a statement, and returns the node whose server has answered.
func (r *readRig) nodeOf(c *client) (id protocol.NodeID) {
	r.t.Helper()
	pid := c.must("select pg_backend_pid()")
	r.reads.eachLink(func(_ *session, l *link) {
		if fmt.Sprint(l.pid) == pid {
			id = l.seat.source.node
		}
	})
	return id
}

func (r *readRig) expectOn(c *client, want protocol.NodeID) {
	r.t.Helper()
	if got := r.nodeOf(c); got != want {
		r.t.Fatalf("the session is on node %d, want %d", got, want)
	}
}

// write lets the proxy acknowledge a commit, which ends at an LSN.
func (r *readRig) write(c *client, lsn protocol.LSN) {
	r.t.Helper()
	r.nodes[1].locked(func() { r.nodes[1].state.Visible.LSN = lsn })
	c.must("select 1")
}

func (r *readRig) replay(id protocol.NodeID, lsn protocol.LSN) {
	r.t.Helper()
	r.report(id, func(s *api.ReadState) { s.Visible.LSN = lsn })
}

// standbyRig returns a rig whose sessions use an address for reads. Both of its replicas are one real standby of the
// server of another rig.
func standbyRig(t *testing.T, of *rig) *rig {
	r := startReadRig(t, startStandby(t, of), Config{Server: "sslmode=disable", CustomVariables: of.cfg.CustomVariables,
		Reads: &ReadConfig{OwnWrites: true}})
	r.login = of.login
	standby, moves := r.direct(), 0
	t.Cleanup(func() { standby.must("select 'the standby has not crashed'") })
	r.admin = of.admin
	r.replayed = func() {
		query := "select pg_last_wal_replay_lsn() >= '" + r.admin.must("select pg_logical_emit_message(true, '', '')") + "'"
		eventually(t, "the standby has replayed", func() bool { return standby.must(query) == "t" })
		r.reads.writes.acks.Add(1)
	}
	r.evict = func() {
		moves++
		for id := protocol.NodeID(2); id <= 3; id++ {
			switch moves % 3 {
			case 0:
				eventually(t, "the proxy allows the stop", r.leave(id))
				r.restart(id)
			case 1:
				r.breakDown(id)
				r.restart(id)
				r.repair(id)
			}
		}
		for _, s := range r.sessions.all() {
			if s.gate.Lock(); moves%3 == 2 {
				r.reads.with(func(*sources) { s.link.seat.source.sessions += 100 })
				s.relocate(s.ctx, s.link, protocol.Position{})
			}
			s.gate.Unlock()
		}
	}
	return r.rig
}

// startStandby copies the server of a rig, and returns the address of the copy, which follows it.
func startStandby(t *testing.T, of *rig) string {
	bin, _ := postgres.FindBin()
	bin = cmp.Or(os.Getenv("AIONDB_TEST_PG_BIN"), bin)
	dir, err := os.MkdirTemp(home, "standby")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	owner, err := giveToPostgres(dir)
	check(t, err)
	command := func(program string, args ...string) *exec.Cmd {
		cmd := exec.Command(bin+"/"+program, args...)
		cmd.Dir, cmd.SysProcAttr = home, &syscall.SysProcAttr{Credential: owner}
		cmd.Env = append(os.Environ(), "PGPASSWORD="+password)
		return cmd
	}
	out, err := command("pg_basebackup", "-D", dir, "-R", "-N", "-c", "fast", "--no-manifest", "-d",
		"postgres://admin@"+of.server+"?sslmode=disable").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	ports, err := freeport.Choose(1)
	check(t, err)
	t.Cleanup(func() { ports.Close() })
	args := []string{"-D", dir, "-F", "-p", strconv.Itoa(ports.Ports[0])}
	for setting := range strings.SplitSeq(of.admin.must(`select format('--%s=%s', name, setting) from pg_settings
		where source = 'command line' and name <> 'port' or name = 'hba_file'`), "\n") {
		args = append(args, setting)
	}
	server := command("postgres", args...)
	check(t, server.Start())
	t.Cleanup(func() { _ = server.Process.Signal(syscall.SIGQUIT); _ = server.Wait() })
	address := fmt.Sprint("127.0.0.1:", ports.Ports[0])
	eventually(t, "the standby takes connections", func() bool {
		_, err := dial(t, address, "postgres", "", "sslmode=disable")
		return err == nil
	})
	return address
}
