package postgres

import (
	"errors"
	"os"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// writeAlone commits a row on the data of a node that is closed.
func (c *cluster) writeAlone(id protocol.NodeID) {
	c.t.Helper()
	check(c.t, files.Remove(c.nodes[id-1].server.DataPath(process.StandbyFile)))
	c.runByHand(id, "INSERT INTO t VALUES (0)")
}

func (c *cluster) runByHand(id protocol.NodeID, statement string) {
	c.t.Helper()
	s := c.nodes[id-1].server
	for _, args := range [][]string{
		{"pg_ctl", "start", "-D", s.Data(), "-l", s.Path("alone.log"), "-o", "-h '' -p 1 -k " + s.Dir},
		{"psql", "-h", s.Dir, "-p", "1", "-U", AdminRole, "-c", statement},
		{"pg_ctl", "stop", "-D", s.Data()},
	} {
		_, err := s.Programs().Run(c.within(), args[0], args[1:]...)
		check(c.t, err)
	}
}

// closePrimary closes node 1, which has marked its WAL by then.
func (c *cluster) closePrimary() {
	c.t.Helper()
	c.until("the record of the primacy", func() error {
		_, err := os.Stat(c.nodes[0].server.Path(data.LedFile))
		return err
	})
	c.position(1)
	check(c.t, c.nodes[0].Close())
}

func (c *cluster) hasNoVote(id protocol.NodeID, reason string) {
	c.t.Helper()
	if at, err := c.reopen(id).Position(c.within()); err == nil {
		c.t.Fatalf("node %d votes with %v", id, at)
	}
	c.untilFault(id, reason)
}

func TestResetPrimaryHasNoVote(t *testing.T) {
	c := workingCluster(t, "")
	c.closePrimary()
	s := c.nodes[0].server
	_, err := s.Programs().Run(c.within(), "pg_resetwal", "-f", s.Data())
	check(t, err)
	check(t, data.Alone(c.within(), s.Home, s.Data(), "")) // removes the trace in pg_control
	c.hasNoVote(1, "has a gap")
}

func TestRestoredPrimaryHasNoVote(t *testing.T) {
	c := workingCluster(t, "")
	s := c.nodes[0].server
	_, err := s.Programs().Run(c.within(), "pg_basebackup", "-h", s.Dir, "-p", c.must(1, "SHOW port")[0][0], "-U",
		AdminRole,
		"-D", s.Path("backup"), "-c", "fast", "-N")
	check(t, err)
	c.must(1, "INSERT INTO t VALUES (-1)")
	c.closePrimary()
	check(t, errors.Join(os.RemoveAll(s.Data()), os.Rename(s.Path("backup"), s.Data())))
	c.runByHand(1, "CREATE TABLE ahead AS SELECT generate_series(1, 10000)")
	c.hasNoVote(1, "after a restore")
}

func TestReplicaWithOwnWALHasNoVote(t *testing.T) {
	c := workingCluster(t, "")
	for _, id := range others(1) {
		check(t, c.nodes[id-1].Close())
	}
	s := c.nodes[1].server
	_, err := s.Programs().Run(c.within(), "pg_resetwal", "-f", s.Data())
	check(t, err)
	c.writeAlone(3)
	check(t, s.Account().WriteFile(c.nodes[2].server.DataPath(process.StandbyFile), nil))
	c.hasNoVote(2, "pg_resetwal")
	c.hasNoVote(3, "without its node")
}

func TestStartAsReplicaHidesNoFork(t *testing.T) {
	c := workingCluster(t, "")
	for _, id := range others(1) {
		check(t, c.nodes[id-1].Close())
	}
	signal := c.nodes[2].server.DataPath(process.StandbyFile)
	check(t, os.Rename(signal, signal+".away"))
	c.writeAlone(3)
	check(t, os.Rename(signal+".away", signal))
	for _, id := range others(1) {
		c.runByHand(id, "SELECT 1")
	}
	c.reopen(2)
	c.position(2) // it has only been a replica
	c.hasNoVote(3, "without its node")
}

func TestFormerPrimaryKeepsWhatItWroteAlone(t *testing.T) {
	c := workingCluster(t, "")
	c.closePrimary()
	c.writeAlone(1)
	c.reopen(1)
	c.position(1) // it could still continue its timeline
	c.demote(1, 3, c.elect(3, 2, 3))
	c.untilFault(1, "the primary lacks")
}

// Single-user mode leaves no command line. The node runs meanwhile, as it does while its server fails to start.
func TestReplicaInSingleUserMode(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[1]
	c.until("the record of the primary", func() error { _, err := os.Stat(db.server.Path(data.FollowedFile)); return err })
	check(t, db.role.Lock(c.within()))
	db.server.Stop(process.FastShutdown, stepTimeout)
	err := errors.Join(files.Remove(db.server.DataPath(process.StandbyFile)),
		data.Alone(c.within(), db.server.Home, db.server.Data(), "DROP TABLE public.t\n"))
	db.role.Unlock()
	check(t, err)
	c.untilFault(2, "without its node")
}
