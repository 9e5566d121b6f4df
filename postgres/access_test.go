package postgres

import (
	"errors"
	"net"
	"os"
	"os/user"
	"strconv"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

// Only nodes get in without a password, also if the directories have been opened for local clients.
func TestOnlyNodesNeedNoPassword(t *testing.T) {
	c := workingCluster(t, "idle_session_timeout = 1h")
	s := c.nodes[1].server
	check(t, errors.Join(os.Chmod(s.Dir, 0o755), os.Chmod(s.Path(process.RelayDir), 0o777)))
	c.reopen(2)
	c.demote(2, 2, 1)
	c.untilRows(2, "1")

	for _, replication := range []string{"true", "false"} {
		conn, err := c.nodes[1].peers.Dial(c.within(), stream.Peer{Node: 1})
		check(t, err)
		node, err := pgwire.Start(c.within(), conn, process.ReplicationRole, "postgres", "replication", replication)
		check(t, err)
		if rows, err := node.Query(c.within(), "SHOW idle_session_timeout"); err != nil || rows[0][0] != "0" {
			t.Errorf("a node has the timeout %q, %v", rows, err)
		}
		node.Close()
		for _, role := range []string{AdminRole, process.ReplicationRole} {
			conn, err := net.Dial("tcp", c.addrs[0])
			check(t, err)
			_, err = pgwire.Start(c.within(), conn, role, "postgres", "replication", replication)
			if !pgwire.Unauthorized(err) {
				t.Errorf("%s by TCP, replication %s: %v", role, replication, err)
			}
		}
	}

	sockets, err := files.List(s.Path(process.RelayDir), "", "")
	check(t, err)
	for _, path := range append(sockets, s.Path(process.RelayDir)) {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is open to other users: %v", path, err)
		}
	}
	if !s.Account().Other {
		t.Log("left out: only root can connect as another user")
		return
	}
	stranger, err := newHome(Config{Bin: c.bin, User: "nobody"})
	check(t, err)
	for port, want := range map[int]string{process.RelayPort: "Permission denied", orderPort: "Permission denied",
		s.Port: "Peer authentication failed"} {
		dir := s.Path(process.RelayDir)
		if port == s.Port {
			dir = s.Dir
		}
		_, err := stranger.Programs().Run(c.within(), "psql", "-Xw", "-h", dir, "-p", strconv.Itoa(port), "-U", AdminRole,
			"-c", "")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("another user at the socket %d: %v; want %q", port, err, want)
		}
	}
}

// On Debian, the key for TLS belongs to a supplementary group of the server's user.
func TestProgramsHaveAllGroups(t *testing.T) {
	s, err := newHome(Config{Bin: emptyCluster(t).bin})
	check(t, err)
	owner, err := user.Lookup(s.Account().Name)
	check(t, err)
	groups, err := owner.GroupIds()
	check(t, err)
	id := s.Programs().Command(t.Context(), "sh", "-c", `echo " $(id -G) "`)
	id.Path = "/bin/sh"
	got, err := id.Output()
	check(t, err)
	for _, group := range groups {
		if s.Account().Other && !strings.Contains(string(got), " "+group+" ") {
			t.Errorf("a program has the groups %s, and not %s", got, group)
		}
	}
}
