package aiondb

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
)

// A look at a silent server waits for a whole interval, and a little more.
//
//test:quick
func TestSilentServerIsGivenUpAfterTwoSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		began, looks := time.Now(), 0
		every(ctx, watchInterval, func() {
			<-time.After(watchInterval + time.Millisecond)
			if looks++; looks == silentLooks {
				cancel()
			}
		})
		if took := time.Since(began); took < 2*time.Second || took > 2*time.Second+2*watchInterval {
			t.Errorf("%d looks took %v", looks, took)
		}
	})
}

func TestBusyServerHasNoFault(t *testing.T) {
	g := newGroup(t, 1)
	var reports []chan error
	for _, c := range []*aiontest.Client{g.begin(1), g.connect(), g.connect(), g.connect()} {
		reports = append(reports, inBackground(c, "SELECT pg_sleep(4)"))
	}
	g.await("the warning", func() bool {
		c := g.DBs[1].Condition()
		if c.Fault != "" {
			t.Fatal(c.Fault)
		}
		return strings.Contains(strings.Join(c.Warnings, ""), "all workers")
	})
	for _, report := range reports {
		g.Must(<-report)
	}
}

// Statements whose clients have left are no work that a primary must stay for.
func TestServerThatWorksForNobodyCannotCommit(t *testing.T) {
	g := newGroup(t, 1)
	for _, c := range []*aiontest.Client{g.begin(1), g.connect(), g.connect(), g.connect()} {
		c.Exec(t.Context(), "SELECT pg_sleep(20)")
		c.Conn().Close()
	}
	g.await("the report", func() bool { return g.DBs[1].Condition().CannotCommit })
}

// The node's session takes no client's connection, and gets its own back when the server ends it.
func TestClientsHoldEveryConnection(t *testing.T) {
	g := newGroup(t, 1)
	g.tune = func(c *Config) {
		c.Environ = aiontest.Environ(maxConnections+"=3", "AIONDB_SECURITY_MAX_SESSION_LIFETIME_MS=1500")
	}
	g.Start(1)
	g.promote(1)
	g.connect()
	g.connect()
	control, sessions := g.DBs[1].server.control, map[*pgconn.PgConn]bool{}
	g.await("two more sessions of the node", func() bool {
		wantError(t, g.tryConnect("sslmode=disable", nil), "53300")
		control.mu.Lock()
		defer control.mu.Unlock()
		sessions[control.conn] = true
		return len(sessions) > 2
	})
	g.Must(control.awaitCommits(t.Context()))
}
