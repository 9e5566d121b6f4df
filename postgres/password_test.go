package postgres

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/protocol"
)

// loginForWAL opens a session of the role for replication over TCP.
func (c *cluster) loginForWAL(id protocol.NodeID, password, replication string) (*pgconn.PgConn, error) {
	conn, err := pgconn.Connect(c.within(), fmt.Sprintf("postgres://%s:%s@%s/postgres?sslmode=disable&replication=%s",
		process.ReplicationRole, password, c.addrs[id-1], replication))
	if err == nil {
		c.t.Cleanup(func() { conn.Conn().Close() })
	}
	return conn, err
}

// untilPassword waits until a server takes a password, or refuses it.
func (c *cluster) untilPassword(id protocol.NodeID, password string, opens bool) {
	c.t.Helper()
	for _, replication := range []string{"true", "false"} {
		c.until(fmt.Sprintf("%q opens node %d: %v", password, id, opens), func() error {
			conn, err := c.loginForWAL(id, password, replication)
			if err == nil {
				conn.Close(c.t.Context())
			}
			if opens == (err == nil) && (opens || strings.Contains(err.Error(), "SQLSTATE 28")) {
				return nil
			}
			return fmt.Errorf("the login returns %v", err)
		})
	}
}

func TestRotationRevokesThePassword(t *testing.T) {
	var accepted role.Shared[[]protocol.Secret]
	accept := func(texts ...string) {
		var all []protocol.Secret
		for _, text := range texts {
			all = append(all, protocol.NewSecret(text))
		}
		accepted.Set(all)
	}
	accept("old")
	c, rotating := emptyCluster(t), func(cfg *Config) { cfg.Passwords = accepted.Look }
	c.nodes = append(c.nodes, c.open(1, rotating), c.open(2, rotating), c.open(3, rotating))
	c.work("")
	undo := c.allowStalls(3) // with its replay paused, it would get no other stream
	c.untilWay(3, decide.DirectWay, "")
	c.untilWay(2, decide.DirectWay, "")
	var sessions []*pgconn.PgConn
	for id := protocol.NodeID(1); id <= 3; id++ {
		for _, replication := range []string{"true", "false"} {
			conn, err := c.loginForWAL(id, "old", replication)
			check(t, err)
			sessions = append(sessions, conn)
		}
	}
	c.must(3, "SELECT pg_wal_replay_pause()")
	const askReceiver = "SELECT pid FROM pg_stat_wal_receiver"
	receiver := c.must(3, askReceiver)[0][0]

	accept("new", "old")
	c.untilPassword(2, "new", true)
	c.until("the password in the file", func() error {
		if saved, _ := process.Password(c.nodes[1].server.Home); string(saved.Bytes()) != "new" {
			return errors.New("it is the old one")
		}
		return nil
	})
	innocent, err := c.loginForWAL(2, "new", "false")
	check(t, errors.Join(err, sessions[1].Exec(c.within(), "SHOW port").Close()))

	// A session does not stay by taking the name of a node's stream.
	check(t, sessions[1].Exec(c.within(), "SET application_name = "+c.nodes[0].server.Names().Direct(2)).Close())

	accept("new")
	for i, conn := range sessions {
		c.untilPassword(protocol.NodeID(i/2+1), "old", false) // node 3 has not replayed the change
		c.until("the end of an old session", func() error {
			if conn.Exec(c.within(), "SHOW port").Close() == nil {
				return errors.New("it answers")
			}
			return nil
		})
	}
	check(t, innocent.Exec(c.within(), "SHOW port").Close())
	c.untilAnswer(3, askReceiver, receiver)
	if differ := c.nodes[2].reviewer.Compare(c.nodes[2].role.Look().Target); slices.Contains(differ, conf.RulesFile) {
		t.Errorf("the lockout counts as a difference: %v", differ)
	}
	if c.must(3, "SELECT pg_is_wal_replay_paused(); SELECT pg_wal_replay_resume()")[0][0] != "t" {
		t.Error("the replay has not stayed behind")
	}
	c.untilPassword(3, "new", true)
	undo()

	// The primary dies before it learns of the next secret, and returns after the rotation.
	c.kill(1)
	accept("third")
	next := c.elect(3, 2, 3)
	c.untilPassword(next, "third", true)
	c.nodes[0] = c.open(1, rotating)
	if !c.nodes[0].configurer.Access.Lockout.Load() {
		t.Error("its server would start with the revoked password")
	}
	c.demote(1, 3, next)
	c.untilPassword(1, "third", true)

	c.must(next, "ALTER ROLE "+process.ReplicationRole+" PASSWORD 'old'") // as a restored dump does
	c.untilPassword(next, "third", true)
}

// The last line of the log explains the end of a server, in the status and in the event log.
func TestErrorsHaveNoValues(t *testing.T) {
	c := workingCluster(t, "")
	c.untilUnused(2, map[string]string{"pg_hba.staff": "host all staff all ldap ldapbindpasswd= madeup77"},
		map[string]string{"pg_hba.staff": conf.RefusedHere})
	said := []string{fmt.Sprint(c.nodes[1].Condition().Warnings)}

	c.configure(1, "work_mem = 'madeup77'")
	_, err := conf.Show(c.within(), c.nodes[0].server.Home, "port")
	c.nodes[0].exited(fmt.Errorf(`%w: LOG:  parameter "work_mem" changed to "madeup77"`, process.ErrEnded))
	for _, text := range append(said, fmt.Sprint(err), fmt.Sprint(<-c.failed)) {
		if strings.Contains(text, "madeup77") || !strings.Contains(text, "***") {
			t.Errorf("the value is not hidden: %s", text)
		}
	}
}
