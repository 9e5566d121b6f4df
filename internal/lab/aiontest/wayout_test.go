package aiontest

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A record that no server reads is in the mirror, and a node is killed before the primary has made a new one.
func TestWayOutWithKilledProcesses(t *testing.T) {
	for _, name := range []string{"supervised standby", "supervised primary", "linked standby", "linked primary"} {
		t.Run(name, func(t *testing.T) {
			form, victim, _ := strings.Cut(name, " ")
			needRealServer(t, form == "linked")
			c := newCluster(t, form == "linked")
			c.must(c.StartAll())
			primary := c.primary()
			client := Connect(t, c.hosts())
			client.Do("CREATE TABLE doc (id INT PRIMARY KEY, v JSONB)", "CREATE TABLE unfinished (n INT)")
			w := StartWorkload(t, c.hosts())
			w.Progress(0)

			client.Do("INSERT INTO doc VALUES (1, jsonb_build_array((repeat('[', 127) || repeat(']', 127))::jsonb))")
			began := time.Now()
			c.must(c.awaitWarning("no node can take over"))
			noticed := time.Since(began)
			c.must(c.awaitWarning("change the rows of the table "))
			killed := primary%localcluster.DefaultNodes + 1
			if victim == "primary" {
				killed = primary
				c.awaitFailedStandbys(primary)
				Connect(t, c.hosts()).Do("BEGIN", "INSERT INTO unfinished VALUES (1)") // which prevents a renewal
			}
			client.Do("UPDATE doc SET v = '{}' WHERE id = 1")
			began = time.Now()
			c.must(c.Kill(killed))
			c.must(c.Start(killed))
			c.awaitLog("made a new mirror")
			t.Logf("noticed after %v, and cured %v after the update", noticed, time.Since(began))

			for range 2 {
				w.Progress(0)
				c.must(c.suffer(kill))
			}
			w.Progress(0) // the server would take logins that Stop cuts short for wrong passwords
			w.Stop()
			client = Connect(t, c.hosts())
			client.Want("SELECT v FROM doc", "{}")
			client.Want("SELECT n FROM unfinished")
			w.Verify(client)
		})
	}
}

// awaitFailedStandbys waits until each standby knows that no server starts from its mirror. A linked one would
// otherwise learn that by the end of its process.
func (c *cluster) awaitFailedStandbys(primary protocol.NodeID) {
	handrun.Eventually(c.t, func() string {
		for _, n := range c.Nodes() {
			log, _ := os.ReadFile(n.LogPath)
			if n.ID != primary && !strings.Contains(string(log), "no server starts from the mirror") {
				return "a failed trial on each standby"
			}
		}
		return ""
	})
}

// awaitLog waits until the log of a node has some words.
func (c *cluster) awaitLog(words string) {
	handrun.Eventually(c.t, func() string {
		for _, n := range c.Nodes() {
			if log, _ := os.ReadFile(n.LogPath); strings.Contains(string(log), words) {
				return ""
			}
		}
		return words
	})
}
