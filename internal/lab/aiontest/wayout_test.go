package aiontest

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// A record that no server reads is in the mirror, and a standby is killed while the primary makes a new one.
func TestWayOutWithKilledProcesses(t *testing.T) {
	for _, form := range []string{"supervised", "linked"} {
		t.Run(form, func(t *testing.T) {
			needRealServer(t, form == "linked")
			c := newCluster(t, form == "linked")
			c.must(c.StartAll())
			primary := c.primary()
			standby := primary%localcluster.DefaultNodes + 1
			client := Connect(t, c.hosts())
			client.Do("CREATE TABLE doc (id INT PRIMARY KEY, v JSONB)")
			w := StartWorkload(t, c.hosts())
			w.Progress(0)

			const deep = "jsonb_build_array((repeat('[', 127) || repeat(']', 127))::jsonb)"
			client.Do("INSERT INTO doc VALUES (1, " + deep + ")")
			began := time.Now()
			c.must(c.awaitWarning("no node can take over"))
			noticed := time.Since(began)
			c.must(c.awaitWarning("change the rows of the table "))
			client.Do("UPDATE doc SET v = '{}' WHERE id = 1")
			began = time.Now()
			c.must(c.Kill(standby))
			c.must(c.Start(standby))
			handrun.Eventually(t, func() string {
				if log, _ := os.ReadFile(c.Node(primary).LogPath); !strings.Contains(string(log), "made a new mirror") {
					return "a new mirror"
				}
				return ""
			})
			t.Logf("noticed after %v, and cured %v after the update", noticed, time.Since(began))

			for range 2 {
				w.Progress(0)
				c.must(c.suffer(kill))
			}
			w.Stop()
			client = Connect(t, c.hosts())
			client.Want("SELECT v FROM doc", "{}")
			w.Verify(client)
		})
	}
}
