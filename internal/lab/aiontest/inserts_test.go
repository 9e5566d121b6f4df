package aiontest

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
)

var (
	mixDuration = flag.Duration("aiondb.inserts", 0,
		"how long TestConcurrentInserts runs in each form (default: one kill)")
	mixSeed        = flag.Uint64("aiondb.inserts-seed", 1, "the seed of its clients")
	mixUnscheduled = flag.Bool("aiondb.unscheduled", false, "run it with the scheduler off, so that it fails")
)

const (
	mixClients = 16
	// rowsPerKill is the least number of rows that are sent between two kills. A long run also waits for killInterval.
	rowsPerKill  = 500
	rowsPerStep  = 50
	killInterval = 20 * time.Second
)

// Clients send all forms of insert to the same tables while primaries are killed.
func TestConcurrentInserts(t *testing.T) {
	bothForms(t, func(c *cluster, _ bool) {
		m := startMix(c, *mixUnscheduled)
		for end := time.Now().Add(*mixDuration); ; {
			m.progress(min(killInterval, time.Until(end)))
			id := c.primary()
			c.must(c.Kill(id))
			_, err := c.WaitPrimary(c.ctx(), 0)
			if c.must(errors.Join(err, c.Start(id))); time.Now().After(end) {
				break
			}
		}
		before := c.countInLogs(checkpointMade)
		m.progress(0)
		m.awaitCheckpoints(before)
		if faults := m.faults(); len(faults) > 0 {
			c.t.Errorf("%d faults with the seed %d:\n%s", len(faults), *mixSeed, strings.Join(faults[:min(20, len(faults))],
				"\n"))
		}
		m.checkCoverage()
	})
}

func TestConcurrentInsertsNeedTheScheduler(t *testing.T) {
	m := startMix(newCluster(t, false), true)
	m.progress(0)
	if faults := m.faults(); len(faults) == 0 {
		t.Error("no row is wrong without the scheduler: either the server is cured, or TestConcurrentInserts proves nothing")
	} else {
		t.Logf("%d faults, such as: %s", len(faults), faults[0])
	}
}

// What a node logs about a checkpoint.
const (
	checkpointMade   = "made a checkpoint"
	checkpointFailed = "cannot make a checkpoint"
)

// awaitCheckpoints waits until each node has made another checkpoint, or one has failed.
func (m *mix) awaitCheckpoints(before []int) {
	for i, n := range before {
		for rows := 0; m.countInLogs(checkpointMade)[i] == n; rows += rowsPerStep {
			if slices.Max(m.countInLogs(checkpointFailed)) > 0 || rows > 20*rowsPerKill {
				m.t.Errorf("node %d makes no checkpoints", i+1)
				return
			}
			m.step()
		}
	}
}

// countInLogs returns how often each node has logged a text.
func (c *cluster) countInLogs(text string) (made []int) {
	for _, n := range c.Nodes() {
		log, err := os.ReadFile(n.LogPath)
		c.must(err)
		made = append(made, bytes.Count(log, []byte(text)))
	}
	return made
}

// mix is the clients of a cluster.
type mix struct {
	*cluster
	basic  bool // the server is the stand-in
	sent   atomic.Int64
	mixers [mixClients]mixer
	stop   func()
}

func startMix(c *cluster, unscheduled bool) *mix {
	m := &mix{cluster: c, basic: os.Getenv("AIONDB_BIN") == ""}
	c.env = []string{fmt.Sprint("AIONDB_HA_AIONDB_UNSCHEDULED=", unscheduled), "AIONDB_HA_AIONDB_CHECKPOINT_BYTES=32kB"}
	c.must(c.StartAll())
	c.primary()
	Connect(c.t, c.hosts()).Do(m.known(mixSetup)...)
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	m.stop = func() { cancel(); clients.Wait() }
	c.t.Cleanup(m.stop)
	for i := range m.mixers {
		m.mixers[i] = mixer{random: rand.New(rand.NewPCG(*mixSeed, uint64(i))), basic: m.basic,
			next: func() int64 { return m.sent.Add(1) }}
		clients.Go(func() {
			for ctx.Err() == nil {
				if conn, err := Dial(ctx, c.hosts()); err == nil {
					m.work(ctx, &m.mixers[i], conn)
				}
			}
		})
	}
	return m
}

// known returns the part of the tables, or of their setup, that the server knows.
func (m *mix) known(all []string) []string {
	if m.basic {
		return all[:1]
	}
	return all
}

func (m *mix) work(ctx context.Context, client *mixer, conn *pgconn.PgConn) {
	defer conn.Conn().Close()
	if !m.basic && conn.Exec(ctx, mixPrepare).Close() != nil {
		return
	}
	for ctx.Err() == nil && !conn.IsClosed() {
		limited, cancel := context.WithTimeout(context.Background(), patience)
		if client.insert(limited, conn); limited.Err() != nil {
			m.t.Errorf("no answer: %+v", client.rows[len(client.rows)-1])
		}
		cancel()
	}
}

// progress waits for rowsPerKill more rows, and for some time.
func (m *mix) progress(least time.Duration) {
	for end, rows := time.Now().Add(least), 0; rows < rowsPerKill || time.Now().Before(end); rows += rowsPerStep {
		m.step()
	}
}

func (m *mix) step() {
	goal := m.sent.Load() + rowsPerStep
	handrun.Eventually(m.t, func() string {
		if m.sent.Load() < goal {
			return "more inserts"
		}
		return ""
	})
}

func (m *mix) rows() (all []sentRow) {
	m.stop()
	for i := range m.mixers {
		all = append(all, m.mixers[i].rows...)
	}
	return all
}

// faults stops the clients, and compares the tables with their verdicts.
func (m *mix) faults() (faults []string) {
	rows, c := m.rows(), Connect(m.t, m.hosts())
	add := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	for _, table := range m.known(mixTables) {
		stored, keys := map[string]int{}, map[int64]sentRow{}
		for _, row := range c.Do("SELECT id, w FROM " + table) {
			stored[row]++
		}
		for _, row := range rows {
			if row.table != table {
				continue
			}
			text := fmt.Sprint(row.k, "|", row.w)
			switch n := stored[text]; {
			case n > 1, n == 0 && row.verdict == acknowledged, n == 1 && row.verdict == refused:
				add("a scan finds %d of %+v: %v", n, row, row.err)
			case n == 1 && table != "heap":
				if other, taken := keys[row.k]; taken {
					add("one key has both %+v and %+v", other, row)
				}
				keys[row.k] = row
				found := c.Do(fmt.Sprintf("SELECT id, w FROM %s WHERE id = %d", table, row.k))
				if !slices.Equal(found, []string{text}) {
					add("the key of %+v finds %q", row, found)
				}
			}
			delete(stored, text)
		}
		for row := range stored {
			add("%s has the row %s, which no client has committed", table, row)
		}
	}
	if !m.basic {
		if n := c.Do("SELECT count(*) - count(DISTINCT num + 0) FROM numbered"); n[0] != "0" {
			add("%s serial numbers are NULL or there twice", n[0])
		}
	}
	return faults
}

// checkCoverage fails for a form that never works, and for an error that neither a conflict nor a kill explains.
func (m *mix) checkCoverage() {
	expected := []string{"23505", "40001", "40P01", "55P03", "57P01"}
	verdicts, states, sent, worked := map[verdict]int{}, map[string]int{}, map[string]int{}, map[string]int{}
	for _, row := range m.rows() {
		verdicts[row.verdict]++
		if sent[row.form]++; row.verdict == acknowledged {
			worked[row.form]++
		} else if e, ok := errors.AsType[*pgconn.PgError](row.err); ok {
			if row.form == "copy" && row.table == "numbered" && e.Code == "0A000" { // it lacks the serial column
				continue
			}
			if states[e.Code]++; states[e.Code] == 1 && !slices.Contains(expected, e.Code) {
				m.t.Errorf("%+v: %v", row, e)
			}
		}
	}
	for name, n := range sent {
		if worked[name] == 0 && n >= 30 {
			m.t.Errorf("the form %q has failed all %d times", name, n)
		}
	}
	m.t.Logf("rows: %v; errors: %v; checkpoints: %v; acknowledged by form: %v", verdicts, states,
		m.countInLogs(checkpointMade), worked)
}
