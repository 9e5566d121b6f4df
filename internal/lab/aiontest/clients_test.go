package aiontest

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// The torture takes a failed write on a primary for a wrong probe. So its clients must not blame a primary for
// sessions that an earlier epoch has ended.
func TestClientsDropSessionsOfEarlierEpochs(t *testing.T) {
	nodes, err := localcluster.New(localcluster.Config{Binary: tool(t), Dir: filepath.Join(t.TempDir(), "c"),
		Engine: engines.AionDB, Env: []string{"AIONDB_HA_AIONDB_BIN=" + Server(t), "AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=600",
			"AIONDB_HA_ELECTION_TIMEOUT_MS=1500"}})
	c := &cluster{Cluster: nodes, t: t}
	c.must(err)
	defer c.Shutdown(true)
	c.must(c.StartAll())
	first := c.primary()
	want := map[string]string{}
	writeAll := func(round int) {
		for i := range 12 { // more than the clients have sessions
			key := []string{"once/", "shared/", "other/"}[i%3] + fmt.Sprint(i)
			if i%3 == 0 {
				key += fmt.Sprint("-", round)
			}
			want[key] = fmt.Sprint(round)
			c.must(c.Write(c.ctx(), first, key, want[key]))
		}
	}
	serves := func() {
		conn, err := Dial(c.ctx(), c.AionDBConnString(c.Node(first)))
		c.must(err)
		c.must(conn.Close(c.ctx()))
	}
	serves()
	writeAll(1)
	c.switchOver(first%3 + 1)
	c.switchOver(first)
	serves()
	writeAll(2)
	got, err := c.Dump(c.ctx(), first)
	if c.must(err); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the database has %v, want %v", got, want)
	}
}
