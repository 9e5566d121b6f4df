package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// siteNodes is the number of nodes at each of two sites, and siteRoundTrip their distance.
	siteNodes, siteRoundTrip = 3, 70 * time.Millisecond
	plannedMoves             = 10
)

// twoSites is a cluster whose nodes 4 to 6 are far replicas without a vote. Nobody has set its timeouts.
type twoSites struct {
	*proxied
	net   *network.Network
	token string // the nodes cannot see which user calls them from another namespace
}

// withTwoSites runs test with such a cluster, when all replicas keep up.
func withTwoSites(t *testing.T, engine engines.Engine, test func(*twoSites)) {
	t.Helper()
	if err := engine.Installed(); err != nil {
		t.Skip(err)
	}
	networktest.Run(t, 2*siteNodes, func(net *network.Network) {
		s := &twoSites{proxied: &proxied{postgresNodes: &postgresNodes{t: t}}, net: net}
		far := layout.Apart(siteRoundTrip)
		s.across(func(from, to int) error { return net.SetLink(from, to, layout.TwoSites(siteNodes, far)(from, to)) })
		home := postgresHome(t)
		cfg := localcluster.Config{Engine: engine, Dir: filepath.Join(home, "c"), Spares: siteNodes,
			Layout: layout.Even(far), Host: net.Host, Around: net.Around, OwnSessions: true}
		if engine.Name == engines.Postgres.Name {
			cfg.Env = []string{"AIONDB_HA_PG_BIN=" + guardedBin(t, home)}
		}
		s.Cluster = newClusterWith(t, cfg)
		s.token = strings.TrimSpace(run(t, []string{"AIONDB_HA_AUTH_TOKEN_FILE=" + s.SecretPath()}, "token", "--api").stdout)
		s.must(s.StartAll())
		s.whole()
		for range siteNodes {
			n, err := s.Join()
			s.must(err)
			await(t, "the replica is added", func() bool { return s.command(1, "node", "add", "--replica", n.Addr).code == 0 })
		}
		s.awaitReplicas(1, "keep up", keepsUp)
		test(s)
	})
}

// across calls f for each direction of each link between the sites.
func (s *twoSites) across(f func(from, to int) error) {
	s.t.Helper()
	for a := 1; a <= siteNodes; a++ {
		for b := siteNodes + 1; b <= 2*siteNodes; b++ {
			s.must(f(a, b))
			s.must(f(b, a))
		}
	}
}

// command runs the program as an operator on the machine of a node.
func (s *twoSites) command(id protocol.NodeID, args ...string) result {
	s.t.Helper()
	return run(s.t, append(os.Environ(), "NO_COLOR=1", "AIONDB_HA_API_TOKEN="+s.token),
		append(args, "--api", "http://"+s.Node(id).APIAddr)...)
}

func keepsUp(r api.Replica) bool { return r.Connected && r.LossMS != nil && *r.LossMS < 2000 }

// awaitReplicas waits until a node says something of all replicas without a vote.
func (s *twoSites) awaitReplicas(id protocol.NodeID, what string, is func(api.Replica) bool) {
	s.t.Helper()
	var last api.Status
	if !holdsWithin(s.t, postgresPatience, func() bool {
		last, _ = s.API(id).Status(within(s.t, patience))
		count := 0
		for _, r := range last.Replicas {
			if is(r) {
				count++
			}
		}
		return count == siteNodes
	}) {
		s.t.Fatalf("node %d does not find that the replicas %s: %+v", id, what, last)
	}
}

// moveToAndFro moves the cluster to the other site some times. It calls after each time.
func (s *twoSites) moveToAndFro(times int, after func()) {
	for i := range times {
		to, via := []string{"4,5,6", "1,2,3"}[i%2], protocol.NodeID(i%(2*siteNodes)+1)
		r := s.command(via, "move", "--to", to)
		if r.code != 0 {
			s.t.Fatalf("the move to %s has failed: %s", to, r.stderr)
		}
		if s.t.Logf("%s%s", r.stderr, r.stdout); !strings.Contains(to, s.whole().String()) {
			s.t.Fatalf("after the move to %s, node %d is primary", to, s.whole())
		}
		s.awaitReplicas(via, "keep up", keepsUp)
		after()
	}
}

// noCopies fails the test if a node has copied the database since it was added.
func (s *twoSites) noCopies(before map[protocol.NodeID]int) (now map[protocol.NodeID]int) {
	s.t.Helper()
	now = map[protocol.NodeID]int{}
	for _, n := range s.Nodes() {
		text, err := os.ReadFile(n.LogPath)
		s.must(err)
		now[n.ID] = strings.Count(string(text), "copied the data of the primary")
		if before != nil && now[n.ID] != before[n.ID] || before == nil && n.ID > siteNodes && now[n.ID] == 0 {
			s.t.Errorf("node %d has made %d copies, and had made %d", n.ID, now[n.ID], before[n.ID])
		}
	}
	return now
}

// Ten planned moves under load lose nothing, and the clients of the proxy see no error.
func TestSecondSiteMovesPostgres(t *testing.T) {
	moves := max(plannedMoves*distancePercent(t)/100, 2)
	withTwoSites(t, engines.Postgres, func(s *twoSites) {
		s.sql(`create role app login password 'secret'`)
		s.sql(`create database app owner app`)
		s.useProxy()
		for _, name := range []string{"first", "second", "third"} {
			s.writers = append(s.writers, startPgxWriter(t, name, s.connString("pgx", true)))
		}
		s.settle()
		copies := s.noCopies(nil)
		s.moveToAndFro(moves, func() {
			s.settle()
			t.Logf("the longest pause: %v", s.writers[0].takePause().Round(time.Millisecond))
		})
		s.checkRows()
		for _, w := range s.writers {
			if failures := w.failures(); len(failures) > 0 {
				t.Errorf("%s has seen %d errors, such as %s", w.name, len(failures), failures[0])
			}
		}
		s.noCopies(copies)
	})
}

// AionDB moves too. Its used sessions end at each step, so direct clients write.
func TestSecondSiteMovesAionDB(t *testing.T) {
	moves := max(plannedMoves*distancePercent(t)/100, 2)
	withTwoSites(t, engines.AionDB, func(s *twoSites) {
		load, err := s.NewLoad(localcluster.LoadConfig{Pace: 125 * time.Millisecond, Timeout: commitPatience})
		s.must(err)
		defer load.Close()
		s.moveToAndFro(moves, func() { s.must(load.WaitAcks(within(t, postgresPatience), 10)) })
		s.must(load.Close())
		data, _, err := s.DumpPrimary(within(t, postgresPatience), load.Epoch()-1)
		s.must(err)
		for _, wrong := range localcluster.Judge(localcluster.History{Ops: load.Ops(), Data: data}, 0).Violations() {
			t.Error(wrong)
		}
	})
}

// Both sites warn of a cut link. The first keeps the WAL for the second, also through checkpoints and switchovers.
func TestSecondSiteIsCutOff(t *testing.T) {
	distancePercent(t)
	withTwoSites(t, engines.Postgres, func(s *twoSites) {
		if r := s.command(1, "postgres", "set", "wal_keep_size=0"); r.code != 0 {
			t.Fatal(r.stderr)
		}
		s.sql("create table t (n int)")
		primary, copies := s.whole(), s.noCopies(nil)
		await(t, "a slot for each member", func() bool {
			count := func(id protocol.NodeID) string { return s.sqlOn(id, "select count(*) from pg_replication_slots")[0][0] }
			return count(1)+count(2)+count(3) == "555"
		})
		s.across(s.net.Cut)
		// Twice what a replica keeps anyway.
		enough := "select pg_switch_wal() - '" + s.sqlOn(primary, "select pg_current_wal_lsn()")[0][0] + "' > 128e6"
		for s.sqlOn(primary, enough)[0][0] != "t" {
			s.sqlOn(primary, "insert into t values (1)")
		}
		s.awaitReplicas(primary, "are cut off", func(r api.Replica) bool {
			return !r.Connected && r.LossMS != nil && *r.LossMS > 5000
		})
		for _, id := range []protocol.NodeID{primary, 4} {
			await(t, "a warning", func() bool {
				return strings.Contains(s.command(id, "status").stdout, "node 4, a replica without a vote, is cut off")
			})
		}
		t.Log(s.command(primary, "status").stdout, s.command(4, "status").stdout)
		for _, to := range []protocol.NodeID{primary%siteNodes + 1, primary} { // which has restarted as a replica by then
			s.must(s.Switchover(within(t, postgresPatience), primary, to))
			for _, id := range []protocol.NodeID{to, to%siteNodes + 1, (to+1)%siteNodes + 1} {
				await(t, "a checkpoint", func() bool {
					conn, err := s.Node(id).ConnectPostgres(within(t, patience))
					if err == nil {
						defer conn.Close()
						_, err = conn.Query(within(t, patience), "checkpoint")
					}
					return err == nil
				})
			}
		}
		s.across(s.net.Mend)
		s.awaitReplicas(primary, "keep up", keepsUp)
		s.noCopies(copies)
	})
}
