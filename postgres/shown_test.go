package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

func TestPostgreSQLIsAskedOnlyAboutChangedSettings(t *testing.T) {
	c := workingCluster(t, "max_connections = 0x28")
	noPrograms, cancel := context.WithCancel(t.Context())
	cancel()
	want := func(ctx context.Context, connections string) {
		t.Helper()
		s, err := newHome(Config{Dir: c.nodes[1].server.Dir, Bin: c.bin}) // as after a restart of the node
		check(t, err)
		if values, err := (&conf.Configurer{Home: s}).Configured(ctx); values["max_connections"] != connections {
			t.Fatalf("got %v and %v, want %q", values, err, connections)
		}
	}
	c.configure(2, "work_mem = 5MB\n# max_connections = 7")
	want(noPrograms, "40")
	for _, change := range []func(){
		func() { c.configure(2, " MAX_connections 41") },
		func() { c.must(2, "ALTER SYSTEM SET max_wal_senders = 11") },
		func() { c.configure(2, "archive_mode = off") },
		func() { check(t, os.WriteFile(c.nodes[1].server.Path(conf.ShownFile), []byte("{"), 0o600)) },
	} {
		change()
		want(noPrograms, "")
		want(c.within(), "41")
		want(noPrograms, "41")
	}
}

// Three crashes would count as damage of the data.
func TestMistakeInAnotherLineIsNoCrash(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[1]
	c.configure(2, "work_mem = much")
	db.server.Stop(process.FastShutdown, process.ShutdownLimit)
	c.until("the complaint", func() error {
		trouble := fmt.Sprint(db.role.Look().Trouble)
		if !strings.Contains(trouble, "rejects its configuration") || !strings.Contains(trouble, "work_mem") {
			return errors.New(trouble)
		}
		return nil
	})
	c.edit(2, "postgresql.conf", func(text string) string { return strings.Replace(text, "work_mem = much", "", 1) })
	c.untilRows(2, "1")
}
