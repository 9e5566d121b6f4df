package aiontest

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
	"github.com/aiondb/aiondb-ha/protocol"
)

// probePort returns AionDB's HTTP port at a node.
func (c *cluster) probePort(id protocol.NodeID) string {
	_, free, _ := net.SplitHostPort(FreeAddr(c.t))
	port, _ := c.probePorts.LoadOrStore(id, free)
	return port.(string)
}

// awaitPage waits for an answer from that port.
func (c *cluster) awaitPage(id protocol.NodeID, path string, status int, texts ...string) {
	c.t.Helper()
	handrun.Eventually(c.t, func() string {
		answer, err := http.Get("http://127.0.0.1:" + c.probePort(id) + path)
		if err != nil {
			return err.Error()
		}
		defer answer.Body.Close()
		body, _ := io.ReadAll(answer.Body)
		for _, text := range append(texts, "") {
			if answer.StatusCode != status || !strings.Contains(string(body), text) {
				return fmt.Sprintf("%d with %q from %s of node %d, not %d: %s", status, text, path, id, answer.StatusCode, body)
			}
		}
		return ""
	})
}

func TestProbesOfAionDB(t *testing.T) {
	bothForms(t, func(c *cluster, _ bool) {
		c.must(c.Start(1))
		c.awaitPage(1, "/livez", http.StatusOK, `"live":true`)
		c.awaitPage(1, "/readyz", http.StatusServiceUnavailable, `"ready":false`)
		c.must(c.Start(2))
		c.must(c.Start(3))
		first := c.primary()

		client := Connect(c.t, c.hosts())
		client.Do("BEGIN")
		client.Do("COMMIT")
		if _, err := pgconn.Connect(c.ctx(), strings.Replace(c.hosts(), User+":", User+":wrong", 1)); err == nil {
			c.t.Fatal("a wrong password works")
		}
		c.awaitPage(first, "/metrics", http.StatusOK, "_queries_total 2\n", "_connections_active 1\n",
			"_successful_startups_total 1\n", "_authentication_failures_total 1\n")
		c.awaitPage(first, "/", http.StatusNotFound) // the query API
		c.awaitPage(first, "/db/default/tx", http.StatusNotFound)

		next := first%3 + 1
		c.switchOver(next)
		for id := protocol.NodeID(1); id <= 3; id++ {
			c.awaitPage(id, "/healthz", http.StatusOK, `"state":"ready"`, fmt.Sprint(`"accepting_connections":`, id == next))
		}
		if status, err := c.Status(c.ctx(), next); err != nil || !strings.HasPrefix(status.Database, "AionDB 0.") {
			c.t.Errorf("the database is %q: %v", status.Database, err)
		}
	})
}
