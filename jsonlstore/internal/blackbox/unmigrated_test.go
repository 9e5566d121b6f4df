package blackbox

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
)

func TestNewStoreBesideAnotherLogWarns(t *testing.T) {
	for _, c := range []struct {
		other, dir string
		warnings   int
	}{
		{"raft.db", ".", 1}, {"raft.db", "raft", 1}, {"wal-meta.db", ".", 1},
		{"raft.db", "raft.partial", 0}, {"app.db", "raft", 0},
	} {
		parent := t.TempDir()
		if err := os.WriteFile(filepath.Join(parent, c.other), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		for range 2 { // the second time it is not new
			mustOpen(t, filepath.Join(parent, c.dir), WithLogger(hclog.New(&hclog.LoggerOptions{Output: &log}))).Close()
		}
		if strings.Count(log.String(), "log migrate") != c.warnings {
			t.Errorf("%+v: logged %q", c, log.String())
		}
	}
}
