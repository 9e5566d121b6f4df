package e2e

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	disasters = 10
	// doomedWrites is how many writes a site acknowledges between the cut of the link and its loss.
	doomedWrites = 20
)

// disaster is the loss of the site with the votes, and what the cluster has said about it.
type disaster struct {
	api.Recovery
	lost   []protocol.NodeID
	last   protocol.NodeID   // the last primary of those
	acks   []localcluster.Op // of the lost site
	doomed time.Duration     // writes that began later never reached the other site
}

// Ten times, the site with the votes is lost under load, and returns. Exactly the commits after the stated position are
// missing, the old site has a copy of them, and no PostgreSQL server is copied over the link. In the end the cluster
// moves to the site that has returned last.
func TestDisastersPostgres(t *testing.T) {
	testDisasters(t, engines.Postgres, max(disasters*distancePercent(t)/100, 1))
}

func TestDisastersAionDB(t *testing.T) {
	testDisasters(t, engines.AionDB, max(disasters*distancePercent(t)/100, 1))
}

func TestDisastersDemo(t *testing.T) {
	testDisasters(t, engines.Demo, max(disasters*distancePercent(t)/100, 1))
}

func testDisasters(t *testing.T, engine engines.Engine, times int) {
	withTwoSites(t, engine, func(s *twoSites) {
		var err error
		s.load, err = s.NewLoad(localcluster.LoadConfig{Pace: 25 * time.Millisecond, Timeout: 2 * time.Second})
		s.must(err)
		defer s.load.Close()
		var copies map[protocol.NodeID]int
		if engine.Name == engines.Postgres.Name {
			copies = s.noCopies(nil)
		}
		here, there, from := []protocol.NodeID{1, 2, 3}, []protocol.NodeID{4, 5, 6}, protocol.Epoch(0)
		missing := map[string]bool{}
		for round := range times {
			d := s.loseSite(here, there, round)
			d.acks = slices.DeleteFunc(d.acks, func(op localcluster.Op) bool { return op.Epoch < from })
			from = s.load.Epoch()
			data, _, err := s.DumpPrimary(within(t, postgresPatience), s.load.Epoch()-1)
			s.must(err)
			gone := d.judge(t, engine, data)
			s.returnSite(d, there[0])
			if copies != nil {
				s.noCopies(copies)
				s.checkKept(d, there[0], gone)
			}
			for _, op := range gone {
				missing[op.Key] = true
			}
			here, there = there, here
		}
		if r := s.command(here[0], "move", "--to", strings.ReplaceAll(protocol.ListNodes(there), " ", "")); r.code != 0 {
			t.Fatalf("the move back has failed: %s", r.stderr)
		}
		s.must(s.load.WaitAcks(within(t, postgresPatience), doomedWrites))
		s.must(s.load.Close())
		data, _, err := s.DumpPrimary(within(t, postgresPatience), s.load.Epoch()-1)
		s.must(err)
		for _, op := range s.load.Acks() {
			if (data[op.Key] == op.Value) == missing[op.Key] {
				t.Fatalf("in the end %+v has the value %q, and a disaster has lost it: %v", op, data[op.Key], missing[op.Key])
			}
		}
		t.Logf("%d disasters have lost %d of %d writes", times, len(missing), s.load.Acked())
	})
}

// loseSite cuts the link, lets the voters write on, and recovers the other site. Depending on the round, the voters
// are then killed or run on, with or without another primary first, and the other site restarts.
func (s *twoSites) loseSite(here, there []protocol.NodeID, round int) (d disaster) {
	t := s.t
	s.must(s.load.WaitAcks(within(t, postgresPatience), doomedWrites))
	d.lost, d.last = here, s.whole()
	for i := range there { // the remaining nodes end at different positions, and each is the best in some round
		to := int(there[(i+round/2+1)%len(there)])
		for _, from := range here {
			s.must(s.net.Cut(int(from), to))
			s.must(s.net.Cut(to, int(from)))
		}
		d.doomed = s.load.Now()
		s.must(s.load.WaitAcks(within(t, postgresPatience), doomedWrites))
	}
	if round%3 != 1 {
		epoch := s.load.Epoch()
		await(t, "a switchover at the lost site", func() bool { return s.command(d.last, "switchover").code == 0 })
		first, err := s.load.WaitEpoch(within(t, postgresPatience), epoch)
		s.must(err)
		d.last = first.Node
	}
	if r := s.command(d.last, "kv", "put", "doomed", fmt.Sprint(round)); r.code != 0 {
		t.Fatal(r.stderr)
	}
	var remaining []localcluster.Node
	for _, id := range there {
		remaining = append(remaining, s.Node(id))
	}
	for i := 0; round%2 == 0 && i < len(here); i++ { // the primary last, so that no other node takes over
		others := slices.DeleteFunc(slices.Clone(here), func(id protocol.NodeID) bool { return id == d.last })
		s.must(s.Kill(append(others, d.last)[i]))
	}
	for i := 0; round%3 == 2 && i < len(there); i++ { // they then know only what is on their disks
		s.must(errors.Join(s.Kill(there[i]), s.Start(there[i])))
	}
	s.load.SetNodes(remaining)

	via := there[round%len(there)]
	var plan result
	await(t, "the plan", func() bool { // a node that is still starting counts as lost
		plan = s.command(via, "recover")
		return plan.code == 0 && strings.Contains(plan.stdout, "nodes "+protocol.ListNodes(here)+"\n")
	})
	_, advice, _ := strings.Cut(plan.stdout, "with: aiondb-ha ")
	epoch, began := s.load.Epoch(), time.Now()
	r := s.command(via, append(strings.Fields(advice), "--json")...)
	if err := json.Unmarshal([]byte(r.stdout), &d.Recovery); err != nil || !d.Done || !slices.Equal(d.Lost, here) {
		t.Fatalf("%s\naiondb-ha %s%s%s", plan.stdout, advice, r.stdout, r.stderr)
	}
	first, err := s.load.WaitEpoch(within(t, postgresPatience), epoch)
	s.must(err)
	t.Logf("disaster %d:\n%snode %d acknowledges %v after the command", round+1, plan.stdout, first.Node,
		time.Since(began).Round(time.Millisecond))
	s.must(s.load.WaitAcks(within(t, postgresPatience), doomedWrites))
	d.acks = slices.DeleteFunc(s.load.Acks(), func(op localcluster.Op) bool { return op.Epoch >= first.Epoch })
	return d
}

// judge compares the data after a disaster with the stated position, and returns the writes that are missing.
//
// The demo's database tells the position of each commit. PostgreSQL tells that of the row, so the commit lies between
// it and that of the client's next row; checkKept covers the rest. AionDB tells none.
func (d disaster) judge(t *testing.T, engine engines.Engine, data map[string]string) (gone []localcluster.Op) {
	t.Helper()
	at := func(op localcluster.Op) int {
		return protocol.Position{Timeline: op.Epoch, LSN: op.LSN}.Compare(d.Position)
	}
	previous := map[int]localcluster.Op{} // by client
	for _, op := range d.acks {
		before, follows := previous[op.Client]
		has, had := data[op.Key] == op.Value, !follows || data[before.Key] == before.Value
		switch {
		case has && (op.Start > d.doomed || !had && before.End < op.Start):
			t.Errorf("%+v is there, and cannot have reached the site", op)
		case engine.Name == engines.Demo.Name && has != (at(op) <= 0),
			engine.Name == engines.Postgres.Name && (has && at(op) >= 0 || !had && before.End < op.Start && at(op) <= 0):
			t.Errorf("the writes after %v are missing, but %+v is there: %v, and the one before: %v", d.Position, op, has, had)
		}
		if previous[op.Client] = op; !has {
			gone = append(gone, op)
		}
	}
	if len(gone) == 0 || len(gone) == len(d.acks) {
		t.Errorf("%d of %d writes are missing: want a disaster that loses some", len(gone), len(d.acks))
	}
	return gone
}

// statusPace is the time between two requests for the status of a whole cluster.
const statusPace = 200 * time.Millisecond

// returnSite repairs the link, starts the lost nodes, and follows the advice of the status at via.
func (s *twoSites) returnSite(d disaster, via protocol.NodeID) {
	t, began := s.t, time.Now()
	s.across(s.net.Mend)
	for _, id := range d.lost {
		if !s.Running(id) {
			s.must(s.Start(id))
		}
	}
	for _, id := range d.lost {
		var last api.Status
		if !holdsAtPace(t, postgresPatience, statusPace, func() bool {
			last, _ = s.API(via).Status(within(t, patience))
			return slices.ContainsFunc(last.Warnings, func(w string) bool {
				return strings.Contains(w, "its log ends at") && strings.Contains(w, "node discard "+id.String())
			})
		}) {
			t.Fatalf("node %d does not ask for a decision: %q", id, last.Warnings)
		}
		if r := s.command(via, "node", "discard", id.String()); r.code != 0 {
			t.Fatal(r.stderr)
		}
	}
	s.awaitReplicas(via, "keep up", keepsUp)
	s.load.SetNodes(s.Nodes())
	t.Logf("the lost site has caught up after %v", time.Since(began).Round(time.Millisecond))

	backup, err := os.Open(newest(t, s.Node(d.last).StateDir()+".before-recovery-*"))
	s.must(err)
	defer backup.Close()
	state, err := fsm.ReadSnapshot(backup)
	s.must(err)
	if _, kept := state.KVGet([]byte("doomed")); !kept || s.command(d.last, "kv", "get", "doomed").code == 0 {
		t.Errorf("a key of the lost site must be in its backup (%v), and not in the cluster", kept)
	}
}

// newest returns the last path that matches a pattern.
func newest(t *testing.T, pattern string) string {
	t.Helper()
	found, _ := filepath.Glob(pattern)
	if len(found) == 0 {
		t.Fatalf("there is no %s", pattern)
	}
	return found[len(found)-1]
}

// checkKept checks that PostgreSQL's new timeline begins at the stated position, and that a server on the copy of the
// last lost primary has the rows that are gone. It then removes the copies.
func (s *twoSites) checkKept(d disaster, via protocol.NodeID, gone []localcluster.Op) {
	t := s.t
	history, err := os.ReadFile(filepath.Join(s.Node(via).PostgresDir(), "data", "pg_wal",
		fmt.Sprintf("%08X.history", uint64(s.load.Epoch()))))
	s.must(err)
	if fork := fmt.Sprintf("\n%d\t%X/%X\t", d.Position.Timeline, uint64(d.Position.LSN>>32),
		uint32(d.Position.LSN)); !strings.Contains("\n"+string(history), fork) {
		t.Errorf("the history of the primary lacks the stated position %q:\n%s", fork, history)
	}

	bin, _ := postgres.FindBin()
	bin = cmp.Or(os.Getenv("AIONDB_TEST_PG_BIN"), bin)
	kept := newest(t, filepath.Join(s.Node(d.last).PostgresDir(), "data.discarded-*"))
	info, err := os.Stat(kept)
	s.must(err)
	asOwner := func(program string, args ...string) string {
		cmd := exec.CommandContext(within(t, patience), filepath.Join(bin, program), args...)
		if owner := info.Sys().(*syscall.Stat_t); int(owner.Uid) != os.Geteuid() {
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
		}
		cmd.Dir = kept
		out, err := cmd.CombinedOutput()
		if err != nil {
			log, _ := os.ReadFile(filepath.Join(kept, "server.log"))
			t.Errorf("%s on the copy: %v: %s%s", program, err, out, log)
		}
		return string(out)
	}
	sockets := filepath.Dir(kept)
	asOwner("pg_ctl", "-D", kept, "-l", "server.log", "-o",
		"-p 5433 -c archive_mode=off -c restore_command= -h '' -k "+sockets, "start")
	var lacks []localcluster.Op
	holdsWithin(t, patience, func() bool { // it answers before it has replayed all
		keys := asOwner("psql", "-XAt", "-h", sockets, "-p", "5433", "-U", "postgres", "-c", "SELECT key FROM demo")
		lacks = slices.DeleteFunc(slices.Clone(gone), func(op localcluster.Op) bool {
			return strings.Contains("\n"+keys, "\n"+op.Key+"\n")
		})
		return len(lacks) == 0 || t.Failed()
	})
	if asOwner("pg_ctl", "-D", kept, "-m", "immediate", "stop"); len(lacks) > 0 {
		t.Errorf("the copy of node %d lacks %d of the %d missing rows, such as %+v", d.last, len(lacks), len(gone), lacks[0])
	}
	for _, id := range d.lost {
		s.must(os.RemoveAll(newest(t, filepath.Join(s.Node(id).PostgresDir(), "data.discarded-*"))))
	}
}

// The majority is lost while the primary converts the data. The remaining node goes on with the old version, and the
// others return with all rows.
func TestMajorRecovery(t *testing.T) {
	if !*majorKills {
		t.Skip("takes two minutes: make postgres-major")
	}
	for _, remains := range []string{"source", "replica"} {
		t.Run(remains, func(t *testing.T) {
			m := startMajor(t, 1)
			want := m.inApp(m.whole(), contents)
			u := m.begin(newServerRuns)
			left := map[string]protocol.NodeID{"source": u.Source, "replica": u.Source%3 + 1}[remains]
			lost := []protocol.NodeID{left%3 + 1, (left+1)%3 + 1}
			m.must(errors.Join(m.Kill(lost[0]), m.Kill(lost[1])))
			m.release()
			var r result
			order := []string{"recover", "--alone", "--yes", "--lost", lost[0].String() + "," + lost[1].String()}
			if left == u.Source {
				m.until("the advice", func() bool {
					return strings.Contains(cli(t, m.Node(left), order...).stderr, "restart that node")
				})
				m.must(errors.Join(m.Kill(left), m.Start(left)))
			}
			m.until("the recovery", func() bool { r = cli(t, m.Node(left), order...); return r.code == 0 })
			if t.Log(r.stdout); !strings.Contains(r.stdout, "is taken back") {
				t.Error("the command does not mention the upgrade")
			}
			m.awaitWrites()
			for _, id := range lost {
				m.must(m.Start(id))
			}
			if !holdsAtPace(t, postgresPatience, statusPace, func() bool {
				status, _ := m.API(left).Status(within(t, patience))
				for _, id := range lost {
					if strings.Contains(strings.Join(status.Warnings, "\n"), "node discard "+id.String()) {
						cli(t, m.Node(left), "node", "discard", id.String())
					}
				}
				return len(status.Replicas) == 2 && keepsUp(status.Replicas[0]) && keepsUp(status.Replicas[1])
			}) {
				t.Fatalf("the others do not return; the upgrade is %+v", m.progress())
			}
			if version := m.finished(u.ID); version != m.old {
				t.Fatalf("the cluster has version %d", version)
			}
			m.verify(m.old, want)
		})
	}
}
