package postgres

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// PostgreSQL is updated under a running node. A script stands in for the new program: it names another version, and
// runs the real server.
func TestEachStartUsesWhatIsInstalled(t *testing.T) {
	c := emptyCluster(t)
	actual, err := process.Find(c.bin)
	check(t, err)
	guard, lease := buildGuard(t, c.bin, c.dir), filepath.Join(c.dir, "lease")
	writer, _, err := leasefile.Create(lease, time.Minute)
	check(t, err)
	t.Cleanup(func() { _ = writer.Close() })
	bin := c.linkedBin()
	update := func(major, minor int) {
		script := fmt.Sprintf("#!/bin/sh\n[ \"$1\" = --version ] && exec echo 'postgres (PostgreSQL) %d.%d'\n"+
			"exec %s/postgres \"$@\"\n", major, minor, c.bin)
		check(t, errors.Join(os.WriteFile(bin+"/new", []byte(script), 0o755), os.Rename(bin+"/new", bin+"/postgres")))
	}
	db := c.open(1, func(cfg *Config) { cfg.Bin, cfg.Guard, cfg.LeaseFile = bin, guard, lease })
	c.nodes = append(c.nodes, db)
	c.promote(2, 1)
	describes := func(minor int, with string) {
		t.Helper()
		want := fmt.Sprintf("PostgreSQL %d.%d %s aiondb_guard", actual.Major, minor, with)
		if got := db.Describe(); got != want {
			t.Errorf("the node says %q, want %q", got, want)
		}
	}
	restart := func() {
		t.Helper()
		check(t, db.StopWrites(c.within()))
		db.ResumeWrites()
	}
	moveGuard := func(minor int) {
		next := filepath.Join(c.dir, fmt.Sprintf("%s%d.so", process.GuardName, actual.Major*10000+minor))
		check(t, os.Rename(guard, next))
		guard = next
	}

	t.Log("a minor update with a guard under its former name, and a user whose entry has changed")
	update(actual.Major, 90)
	moveGuard(90)
	check(t, db.CheckSetting(c.within(), nil, "work_mem", new("5MB")))
	describes(actual.Minor, "with") // the old server still runs
	c.untilWarning(1, fmt.Sprintf("a newer PostgreSQL is installed (%d.90) than the one that runs (%[1]d.%d): when all "+
		"machines have it, run: aiondb-ha postgres restart %s", actual.Major, actual.Minor, c.dir))
	outdated := db.server.Programs()
	home := outdated.Account.Home
	outdated.Account.Home = "/former"
	db.server.Installed.Store(&outdated)
	restart()
	describes(90, "with")
	if warnings := db.Condition().Warnings; strings.Contains(strings.Join(warnings, ""), "is installed") {
		t.Errorf("after the restart, the node warns: %q", warnings)
	}
	c.untilGuard(1, guard)
	if env := db.server.Current().Cmd.Env; !slices.Contains(env, "HOME="+home) {
		t.Errorf("the server has not got the home %s of its user", home)
	}

	t.Log("one without a guard")
	update(actual.Major, 91)
	c.untilWarning(1, "install-guard")
	if err := db.obey(restartOrder); err == nil || !strings.Contains(err.Error(), "install-guard") || !db.server.Ready() {
		t.Errorf("an order to restart: %v", err)
	}
	if fault := db.Condition().RestartFault; !strings.Contains(fault, "install-guard") {
		t.Errorf("the fault of a restart is %q", fault)
	}
	err = db.PrepareHandover(c.within(), failover.Handover{To: 2, Progress: func(string) {}})
	if err == nil || !strings.Contains(err.Error(), "would not start again") {
		t.Errorf("a switchover, which would cost the cluster this server: %v", err)
	}
	check(t, db.Demote(c.within(), failover.Demotion{Epoch: 2}))
	c.until("the fault", func() error {
		if db.server.Running() {
			t.Fatal("the server runs without the guard")
		}
		if fault := db.Condition().Fault; !strings.Contains(fault, "install-guard") {
			return fmt.Errorf("it is %q", fault)
		}
		return nil
	})
	moveGuard(91)
	c.untilGuard(1, guard)
	describes(91, "with")
	c.promote(3, 1)

	t.Log("programs that cannot run the data")
	update(actual.Major+1, 0)
	if err := process.FindUpdate(db.server).Obstacle; err == nil || !strings.Contains(err.Error(), "--pg-bin") {
		t.Errorf("the obstacle to a restart is %v", err)
	}
	restart()
	select {
	case err := <-c.failed:
		if !strings.Contains(err.Error(), "--pg-bin") {
			t.Errorf("the start fails with %v", err)
		}
	default:
		t.Error("the server has started")
	}
}
