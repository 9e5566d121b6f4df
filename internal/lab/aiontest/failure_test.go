package aiontest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A primary fails, because its lease file is truncated. A linked server exits too, and does not start again as it
// does after other demotions.
func TestAionDBExitsWhenItsNodeFails(t *testing.T) {
	bothForms(t, func(c *cluster, _ bool) {
		c.env = []string{"AIONDB_HA_LEASE_FILE=lease"}
		c.must(c.StartAll())
		id := c.primary()
		c.Excuse(id)
		c.must(os.Truncate(filepath.Join(c.Node(id).StateDir(), "lease"), 0))
		ended := c.WaitExit(c.ctx(), id)
		output, err := os.ReadFile(c.Node(id).LogPath)
		c.must(err)
		if exit, is := errors.AsType[*exec.ExitError](ended); !is || exit.ExitCode() != 1 ||
			!strings.Contains(string(output), "\naiondb-ha: this node has failed") {
			c.t.Fatalf("the node has ended with %v", ended)
		}
		c.must(c.Start(id))
		c.primary()
	})
}
