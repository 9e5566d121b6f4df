package postgres

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// untilUnused gives a node the cluster's values, and waits until it says that just some are not in effect.
func (c *cluster) untilUnused(id protocol.NodeID, values, want map[string]string) {
	c.t.Helper()
	c.nodes[id-1].UseSettings(values)
	c.until(fmt.Sprintf("node %d to leave %v unused", id, want), func() error {
		got := c.nodes[id-1].Condition()
		if got.Settings == nil || !maps.Equal(got.Settings.Values, values) || !maps.Equal(got.Settings.Unused, want) {
			return fmt.Errorf("it says %+v, %q", got.Settings, got.Warnings)
		}
		return nil
	})
}

func TestValuesAreTried(t *testing.T) {
	c := workingCluster(t, "")
	for _, row := range [][3]string{
		{"work_mem", "64MB", ""}, {"shared_buffers", "32MB", ""}, {"session_preload_libraries", "auto_explain", ""},
		{"pg_hba.app", "hostssl app app 10.0.0.0/8 scram-sha-256", ""}, {"pg_hba.all", "local all all reject", ""},
		{"wrok_mem", "64MB", "unrecognized"}, {"work_mem", "64 parsecs", "invalid value"},
		{"shared_buffers", "7TB", "shared memory"}, {"shared_preload_libraries", "missing", "missing"},
		{"session_preload_libraries", "missing", "missing"}, {"ssl_cert_file", "missing.crt", "missing.crt"},
		{"wal_level", "minimal", "wal_level"}, {"max_wal_senders", "0x2", "at least 5"},
		{"max_connections", "4", "at least 10"}, {"superuser_reserved_connections", "0", "at least 3"},
		{"fsync", "off", "acknowledged commits"}, {"pg_hba.app", "host app app 10.0.0.0/99 md5", "it: invalid CIDR"},
		{"pg_hba.app", "host app app all scram", "authentication method"},
	} {
		err := c.nodes[1].CheckSetting(c.within(), nil, row[0], &row[1])
		if t.Log(row[0], err); (err == nil) != (row[2] == "") || err != nil && !strings.Contains(err.Error(), row[2]) {
			t.Errorf("%s = %s: %v, want %q", row[0], row[1], err, row[2])
		}
	}
	needing := map[string]string{"max_connections": "300", "superuser_reserved_connections": "200"}
	if c.nodes[0].CheckSetting(c.within(), needing, "max_connections", nil) == nil {
		t.Error("a value that another one needs can be removed")
	}

	// A server that works is not given up for one that would not start, and its fault is not blamed on a value.
	primary := c.nodes[0].server
	running := primary.Current()
	check(t, primary.Account().WriteFile(primary.DataPath(conf.CertificateFile), []byte("broken")))
	if err := c.nodes[0].obey(restartOrder); err == nil || !strings.Contains(err.Error(), conf.CertificateFile) ||
		primary.Current() != running {
		t.Errorf("a restart with a broken certificate: %v", err)
	}
	if err := c.nodes[0].CheckSetting(c.within(), nil, "work_mem", new("1MB")); err == nil ||
		!strings.Contains(err.Error(), "another node") {
		t.Errorf("a change on a node with a broken certificate: %v", err)
	}
}

func TestClusterSettings(t *testing.T) {
	c := workingCluster(t, "")
	const text = `it's \ "text" # $(x) %s`
	values := map[string]string{"work_mem": "7MB", "shared_buffers": "20MB", "app.note": text,
		"pg_hba.all": "local all all reject", "pg_hba.copies": "local replication all reject"}
	for id := protocol.NodeID(1); id <= 3; id++ {
		c.untilUnused(id, values, map[string]string{"shared_buffers": conf.AwaitsRestart})
		c.untilAnswer(id, "SHOW app.note", text)
		c.untilAnswer(id, "SELECT count(*) FROM pg_hba_file_rules WHERE auth_method = 'reject'", "2")
	}
	c.untilWarning(2, "shared_buffers awaits a restart")
	check(t, c.nodes[1].obey(restartOrder))
	c.untilUnused(2, values, nil)

	// A node with new data starts with the values.
	check(t, c.nodes[2].Discard(c.within()))
	c.untilAnswer(3, "SHOW shared_buffers", "20MB")
	c.must(3, "ALTER SYSTEM SET work_mem = '9MB'")
	c.untilUnused(3, values, map[string]string{"work_mem": conf.Overridden})

	// Values that nobody has checked, as from a snapshot, do not hold up the others.
	unchecked := map[string]string{"work_mem": "8MB", "shared_buffers": "20MB", "fsync": "off", "wrok_mem": "1"}
	c.untilUnused(2, unchecked, map[string]string{"fsync": conf.RefusedHere, "wrok_mem": conf.RefusedHere})
	c.untilAnswer(2, "SELECT current_setting('work_mem') || current_setting('fsync')", "8MBon")
	c.untilAnswer(2, "SELECT count(*) FROM pg_hba_file_rules WHERE auth_method = 'reject'", "0")
}

// No trial shows that the directory for the log cannot be made. The server starts with the values that it had before,
// and then gets those that need no restart.
func TestServerStartsDespiteAValue(t *testing.T) {
	c := workingCluster(t, "")
	good := map[string]string{"work_mem": "7MB"}
	c.untilUnused(2, good, nil)
	check(t, c.nodes[1].obey(restartOrder))
	c.untilUnused(2, good, nil)
	bad := map[string]string{"work_mem": "8MB", "logging_collector": "on", "log_directory": "/dev/null/log"}
	c.untilUnused(2, bad, map[string]string{"logging_collector": conf.AwaitsRestart})
	if err := c.nodes[1].obey(restartOrder); err == nil || !strings.Contains(err.Error(), "earlier ones") {
		t.Errorf("the restart reports %v", err)
	}
	c.untilUnused(2, bad, map[string]string{"logging_collector": conf.RefusedHere})
	c.untilWarning(2, "/dev/null/log")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilAnswer(2, "SELECT count(*) || current_setting('work_mem') FROM t", "28MB")
}

// A replica keeps a limit until its primary has started with the lower one.
func TestLoweredLimitStaysPending(t *testing.T) {
	c := workingCluster(t, "")
	values, pending := map[string]string{"max_connections": "50"}, map[string]string{"max_connections": conf.AwaitsRestart}
	c.untilUnused(2, values, pending)
	check(t, c.nodes[1].obey(restartOrder))
	c.untilWarning(2, "once more")
	c.untilUnused(2, map[string]string{"max_connections": "50", "work_mem": "5MB"}, pending)
}

// The short timers of a replica would make subscriptions on a primary reconnect and restart all the time.
func TestPrimaryHasItsOwnTimers(t *testing.T) {
	c := workingCluster(t, "wal_receiver_timeout = 70s")
	const timers = "SELECT current_setting('wal_receiver_timeout') || current_setting('wal_retrieve_retry_interval')"
	c.untilAnswer(1, timers, "70s5s")
	c.untilAnswer(2, timers, "5s10ms")
	c.must(3, "ALTER SYSTEM SET wal_retrieve_retry_interval = '1min'")
	check(t, c.nodes[2].obey(restartOrder))
	c.untilAnswer(3, timers, "5s10ms")
}

// The process that replays WAL hangs while the stream works. The node says so, and restarts the server. A replay that
// waits for a query is left alone.
func TestReplayThatStandsStill(t *testing.T) {
	setReplayPatience(t, 900*time.Millisecond)
	c := workingCluster(t, "max_standby_streaming_delay = -1\naiondb_ha.stream = relay") // a move would end the stream
	query := c.hold(3, "BEGIN; SELECT * FROM t")
	s := c.nodes[1].server
	check(t, s.Account().WriteFile(s.DataPath("witness"), nil))
	c.suspend(2, "backend_type = 'startup'")
	c.must(1, "BEGIN; LOCK t; INSERT INTO t VALUES (2); COMMIT")
	c.untilFault(2, "replay of WAL stands still")
	c.untilRows(2, "2")
	if _, err := query.Query(c.within(), "SELECT"); err != nil || !files.Exists(s.DataPath("witness")) {
		t.Errorf("the query on the other replica has ended, or the data was copied: %v", err)
	}
}

func TestLogicalSlotCopiesAwaitARestart(t *testing.T) {
	if in, _ := process.Find(emptyCluster(t).bin); in.Major < 17 {
		t.Skip("needs PostgreSQL 17 or later: make postgres-short")
	}
	c := workingCluster(t, "wal_level = logical")
	c.configure(2, "sync_replication_slots = on")
	c.untilWarning(2, "sync_replication_slots awaits a restart")
}
