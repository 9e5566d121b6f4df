package aiontest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
)

// job is what one client of a Workload repeats. Its statements have the number of the repetition in place of #.
type job struct {
	setup, statements []string
	// queries each return the row once for every repetition that has committed.
	queries []string
	row     string
	// catalog means that it commits to the catalog. Two such commits at once conflict even on a lone server.
	catalog bool
	pace    time.Duration
}

func transfer(name string) job {
	a, b := name+"_from", name+"_to"
	return job{
		setup: []string{"CREATE TABLE " + a + " (n INT PRIMARY KEY)", "CREATE TABLE " + b + " (n INT PRIMARY KEY)"},
		statements: []string{"BEGIN", "INSERT INTO " + a + " (n) VALUES (#)", "INSERT INTO " + b + " (n) VALUES (#)",
			"COMMIT"},
		queries: []string{"SELECT n FROM " + a, "SELECT n FROM " + b},
	}
}

// ddl is the index of the job that creates and alters tables. They have no indexes, which would slow down each start.
const ddl = 0

func jobs() []job {
	return []job{
		ddl: {
			statements: []string{"CREATE TABLE made_# (n INT)", "INSERT INTO made_# (n) VALUES (1)",
				"ALTER TABLE made_# ADD COLUMN a INT", "ALTER TABLE made_# ADD COLUMN b INT"},
			catalog: true, pace: 100 * time.Millisecond,
		},
		transfer("first"), transfer("second"),
		{
			setup:      []string{"CREATE TABLE orders (id SERIAL PRIMARY KEY, n INT)"},
			statements: []string{"BEGIN", "INSERT INTO orders (n) VALUES (#)", "COMMIT"},
			queries:    []string{"SELECT n FROM orders"}, catalog: true,
		},
		{
			setup:      []string{"CREATE TABLE items (id SERIAL PRIMARY KEY, n INT)"},
			statements: []string{"INSERT INTO items (n) VALUES (-#), (#)"},
			queries:    []string{"SELECT n FROM items"}, catalog: true,
		},
		{
			setup:      []string{"CREATE TABLE points (n INT PRIMARY KEY, v VECTOR(3))"},
			statements: []string{"INSERT INTO points (n, v) VALUES (#, '[#,2,3]')"},
			queries:    []string{"SELECT v FROM points"}, row: "[#,2,3]",
		},
		{
			setup: []string{"CREATE TABLE people (id INT PRIMARY KEY)",
				"CREATE TABLE friends (source_id INT NOT NULL, target_id INT NOT NULL)", "CREATE NODE LABEL person ON people",
				"CREATE EDGE LABEL knows ON friends SOURCE person TARGET person"},
			statements: []string{"BEGIN", "INSERT INTO people (id) VALUES (#)",
				"INSERT INTO friends (source_id, target_id) VALUES (#, #)", "COMMIT"},
			queries: []string{"SELECT id FROM people", "MATCH (a:person)-[:knows]->(b:person) RETURN a.id"},
		},
		{
			setup:      []string{"CREATE TABLE notes (n INT PRIMARY KEY, body TEXT)"},
			statements: []string{"INSERT INTO notes (n, body) VALUES (#, '" + strings.Repeat("x", 200) + "')"},
			queries:    []string{"SELECT n FROM notes"},
		},
	}
}

func numbered(text string, n int) string { return strings.ReplaceAll(text, "#", strconv.Itoa(n)) }

// Workload is eight clients with transactions, SERIAL columns, DDL, vectors and graph edges, and their record of what
// was acknowledged. An error of the server fails the test. A lost connection is an unknown outcome.
type Workload struct {
	t       testing.TB
	stop    func()
	catalog sync.Mutex

	mu    sync.Mutex
	tried []int   // by job: the last repetition
	acked [][]int // by job
}

// StartWorkload creates the tables and starts the clients, which find the primary through connString.
func StartWorkload(t testing.TB, connString string) *Workload {
	t.Helper()
	all, c := jobs(), Connect(t, connString)
	for _, j := range all {
		c.Do(j.setup...)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	w := &Workload{t: t, stop: func() { cancel(); clients.Wait() }, tried: make([]int, len(all)),
		acked: make([][]int, len(all))}
	t.Cleanup(w.stop)
	for i, j := range all {
		clients.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				if conn, err := Dial(ctx, connString); err == nil {
					w.work(ctx, &Client{conn, t}, i, j)
				}
			}
		})
	}
	return w
}

// work repeats a job until the session or ctx ends.
func (w *Workload) work(ctx context.Context, c *Client, i int, j job) {
	defer c.Conn().Close()
	for ctx.Err() == nil {
		w.tried[i]++
		if err := w.once(c, j, w.tried[i]); err != nil {
			if !c.IsClosed() {
				w.t.Error(err)
			}
			return
		}
		w.mu.Lock()
		w.acked[i] = append(w.acked[i], w.tried[i])
		w.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(j.pace):
		}
	}
}

func (w *Workload) once(c *Client, j job, n int) error {
	if j.catalog {
		w.catalog.Lock()
		defer w.catalog.Unlock()
	}
	for _, sql := range j.statements {
		if _, err := c.Try(numbered(sql, n)); err != nil {
			return fmt.Errorf("%.100s: %w", numbered(sql, n), err)
		}
	}
	return nil
}

// Define runs statements that commit to the catalog, while no job does.
func (w *Workload) Define(c *Client, statements ...string) {
	w.t.Helper()
	w.catalog.Lock()
	defer w.catalog.Unlock()
	c.Do(statements...)
}

func (w *Workload) counts() (each []int, all int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, acked := range w.acked {
		each, all = append(each, len(acked)), all+len(acked)
	}
	return each, all
}

// Progress waits until every client has begun and completed a job, and then for some more jobs.
func (w *Workload) Progress(more int) {
	w.t.Helper()
	before, _ := w.counts()
	goal := 0
	handrun.Eventually(w.t, func() string {
		if w.t.Failed() {
			w.t.FailNow()
		}
		each, all := w.counts()
		for i := range each {
			if each[i] < before[i]+2 {
				return fmt.Sprint("progress of client ", i)
			}
		}
		if goal = cmp.Or(goal, all+more); all < goal {
			return "more progress"
		}
		return ""
	})
}

// Stop ends the clients.
func (w *Workload) Stop() { w.stop() }

// Verify checks after Stop that nothing acknowledged is lost, that no transaction is half done, and that every table
// takes writes.
func (w *Workload) Verify(c *Client) {
	w.t.Helper()
	for i, j := range jobs() {
		for _, query := range j.queries {
			rows := c.Do(query)
			lost := slices.DeleteFunc(slices.Clone(w.acked[i]), func(n int) bool {
				_, found := slices.BinarySearch(rows, numbered(cmp.Or(j.row, "#"), n))
				return found
			})
			if len(lost) > 0 {
				w.t.Errorf("%s: lost %d acknowledged writes, first %d", query, len(lost), lost[0])
			}
			if !slices.Equal(rows, slices.Compact(c.Do(j.queries[0]))) {
				w.t.Errorf("half or repeated transactions: %s differs from %s", query, j.queries[0])
			}
		}
		w.tried[i]++
		if err := w.once(c, j, w.tried[i]); err != nil {
			w.t.Error(err)
		}
	}
	for _, n := range w.acked[ddl] {
		c.Want(numbered("SELECT n, b FROM made_# WHERE n = 1", n), "1|")
	}
	for n := 1; n <= w.tried[ddl]; n++ {
		c.Do(numbered("CREATE TABLE IF NOT EXISTS made_# (n INT)", n),
			fmt.Sprintf("INSERT INTO made_%d (n) VALUES (%d)", n, 1+w.tried[ddl]))
	}
	each, all := w.counts()
	w.t.Logf("%d transactions acknowledged, by client: %v", all, each)
}
