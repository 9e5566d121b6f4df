package postgres

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// A backend is stopped while it holds the lock for writing WAL, as it would be by a disk that hangs.
func TestPrimaryWhoseWALHangsCannotCommit(t *testing.T) {
	c := workingCluster(t, "fsync = on")
	holder := c.hold(1, "SET commit_delay = 100000; SET commit_siblings = 0")
	rows, err := holder.Query(c.within(), "SELECT pg_backend_pid()")
	check(t, err)
	pid, err := strconv.Atoi(rows[0][0])
	check(t, err)
	done, other := make(chan error, 2), c.hold(1, "SELECT 1")
	const loop = "DO $$ BEGIN LOOP INSERT INTO t VALUES (2); COMMIT; END LOOP; END $$"
	for _, conn := range []*pgwire.Conn{holder, other} {
		go func() { _, err := conn.Query(t.Context(), loop); done <- err }()
	}
	defer syscall.Kill(pid, syscall.SIGCONT)
	c.until("the backend to hold the lock", func() error {
		check(t, syscall.Kill(pid, syscall.SIGSTOP))
		blocked := "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'LWLock' AND wait_event = 'WALWrite' " +
			"AND backend_type = 'client backend' AND pid <> " + rows[0][0]
		if c.must(1, "SELECT pg_sleep(0.3); "+blocked)[1][0] == "1" {
			return nil
		}
		check(t, syscall.Kill(pid, syscall.SIGCONT))
		c.must(1, "SELECT pg_sleep(0.15)")
		return errors.New("other commits go on")
	})
	c.untilFault(1, "write to pg_wal")
	if !c.nodes[0].Condition().CannotCommit {
		t.Error("the primary would not resign")
	}
	check(t, syscall.Kill(pid, syscall.SIGCONT))
	c.untilFault(1, "")
	c.must(1, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'DO %'")
	<-done
	<-done
}

func TestReplicaWarnsOfAClosedPort(t *testing.T) {
	c := workingCluster(t, "")
	port, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer port.Close()
	primary := c.nodes[1].role.Look().Target.Demotion
	primary.Address = port.Addr().String() // WAL takes another way
	check(t, c.nodes[1].Demote(c.within(), primary))
	defer context.AfterFunc(c.within(), func() { port.Close() })()
	// The probe of a direct stream also connects without a word, but a login follows it.
	for silent := 0; silent < 2; {
		conn, err := port.Accept()
		check(t, err)
		if n, _ := conn.Read(make([]byte, 1)); n == 0 {
			silent++
		} else {
			silent = 0
		}
		check(t, conn.Close())
	}
	check(t, port.Close())
	c.untilWarning(2, primary.Address+", no longer accepts connections")
	c.untilFault(2, "")
	if warnings := strings.Join(c.nodes[2].Condition().Warnings, "\n"); strings.Contains(warnings, "port for clients") {
		t.Errorf("a node that reaches the port warns: %s", warnings)
	}
}

// Nodes and replicas work with such a key, and only the proxy would fail.
func TestCertificateThatKeepsTheProxyOut(t *testing.T) {
	c := workingCluster(t, "")
	file := c.must(1, "SELECT current_setting('data_directory') || '/' || current_setting('ssl_cert_file')")[0][0]
	sound, err := os.ReadFile(file)
	check(t, err)
	flawed, err := os.ReadFile("internal/health/testdata/certificates/pss-key.pem")
	check(t, err)
	const warning = `the certificate that PostgreSQL has loaded from "server.crt" has an unsupported key`
	warned := func() bool { return strings.Contains(strings.Join(c.nodes[0].Condition().Warnings, "\n"), warning) }
	check(t, os.WriteFile(file, flawed, 0o600))
	c.must(1, "SELECT pg_reload_conf()")
	c.untilWarning(1, warning)

	check(t, os.WriteFile(file, sound, 0o600))
	c.must(1, "ALTER DATABASE postgres SET default_transaction_read_only = on") // shows that a later check has run
	if c.untilWarning(1, "read-only by default"); !warned() {
		t.Error("a renewal without a reload has ended the warning")
	}
	c.must(1, "SELECT pg_reload_conf()")
	c.until("the end of the warning", func() error {
		if warned() {
			return errors.New("it stays")
		}
		return nil
	})
}
