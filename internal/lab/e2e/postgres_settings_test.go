package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// A value is checked before its commit, and reaches a node that was down and the next primary.
func TestPostgresSettings(t *testing.T) {
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := within(t, postgresPatience)
	n := &postgresNodes{t: t, Cluster: newClusterWith(t, localcluster.Config{Binary: binary, Engine: engines.Postgres,
		Dir: filepath.Join(postgresHome(t), "c"), Env: patient})}
	check(n.StartAll())
	first := n.whole()
	replica, absent := first%3+1, (first+1)%3+1
	run := func(want string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(ctx, binary, append([]string{"postgres"}, args...)...)
		cmd.Env = n.Environ(replica)
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Fatalf("%q says %s, want %q", args, out, want)
		}
	}
	_, err := n.Terminate(absent, postgresPatience)
	check(err)
	run("invalid value", "set", "work_mem=much")
	if _, err := n.API(first).SetSetting(ctx, api.DatabaseSettings+"fsync", "off"); err == nil {
		t.Error("the API commits fsync = off")
	}
	run("no settings", "show")
	run("7MB", "set", "Work_Mem=7MB")
	check(n.Start(absent))
	n.whole()
	check(n.Switchover(ctx, first, absent))
	shows := func(want string) {
		t.Helper()
		check(n.Wait(ctx, "work_mem = "+want, func([]localcluster.Status) bool {
			conn, err := n.Node(absent).ConnectPostgres(ctx)
			if err != nil {
				return false
			}
			defer conn.Close()
			rows, err := conn.Query(ctx, "SHOW work_mem")
			return err == nil && rows[0][0] == want
		}))
	}
	shows("7MB")
	run("(not set)", "unset", "work_mem")
	shows("4MB")
}
