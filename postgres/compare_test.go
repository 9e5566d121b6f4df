package postgres

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

func TestOwnSettingsAreCompared(t *testing.T) {
	c := workingCluster(t, "")
	c.untilAnswer(1, "SELECT current_setting('max_wal_size') || current_setting('min_wal_size')", "1GB80MB")
	c.untilAnswer(1, "SHOW wal_sender_timeout", "1min")
	differences := func(want string) {
		t.Helper()
		if got := strings.Join(c.nodes[1].reviewer.Compare(c.nodes[1].role.Look().Target), " "); got != want {
			t.Errorf("%q differ, want %q", got, want)
		}
	}
	c.configure(2, "port = 1\nprimary_conninfo = 'host=old'") // the node overrides these
	c.edit(2, "pg_hba.conf", func(text string) string { return conf.AccessRules + text })
	differences("")
	c.must(1, "ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements")
	c.configure(1, "app.tenant = a")
	c.configure(2, "statement_timeout = '1h'")
	c.edit(2, "pg_hba.conf", func(text string) string { return text + "host all all ::1/128 reject\n" })
	c.edit(1, "pg_ident.conf", func(text string) string { return text + "staff somebody app\n" })
	differences("app.tenant pg_hba.conf pg_ident.conf shared_preload_libraries statement_timeout")
}

// Without a timeout, the sender for a frozen replica would keep its seat.
func TestSenderOfAFrozenReplicaEnds(t *testing.T) {
	c := workingCluster(t, "wal_sender_timeout = 0")
	c.kill(3)
	conn, err := c.nodes[1].peers.Dial(c.within(), stream.Peer{Node: 1})
	check(t, err)
	sender, err := pgwire.Start(c.within(), conn, process.ReplicationRole, "postgres", "replication", "true",
		"application_name", "node3")
	check(t, err)
	defer sender.Close()
	if rows, err := sender.Query(c.within(), "SHOW wal_sender_timeout"); err != nil || rows[0][0] != "5s" {
		t.Errorf("the timeout of the sender is %q: %v", rows, err)
	}
}
