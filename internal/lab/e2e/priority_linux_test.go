package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/postgres"
)

func TestPostgresRunsBehindItsNode(t *testing.T) {
	if _, err := postgres.FindBin(); errors.Is(err, postgres.ErrNotInstalled) {
		t.Skip(err)
	}
	if out, _ := exec.Command("nice", "-n", "-1", "nice").Output(); string(out) != "-1\n" {
		t.Skip("needs the right to raise a priority")
	}
	values := func(pid string) (all []int) {
		threads, _ := os.ReadDir("/proc/" + pid + "/task")
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			if answer, err := unix.Getpriority(unix.PRIO_PROCESS, id); err == nil {
				all = append(all, 20-answer)
			}
		}
		return all
	}
	role := filepath.Join(t.TempDir(), "role")
	if err := os.WriteFile(role, []byte("#!/bin/sh\nnice >> \"$0.nice\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	c := startPostgres(t, append([]string{"AIONDB_HA_ROLE_COMMAND=" + role}, patient...))
	var told []byte
	await(t, "a role command has run", func() bool { told, _ = os.ReadFile(role + ".nice"); return len(told) > 0 })
	if strings.Trim(string(told), "0\n") != "" {
		t.Errorf("role commands ran with the nice values %q", told)
	}
	for _, n := range c.Nodes() {
		lock, _ := os.ReadFile(filepath.Join(n.PostgresDir(), "data", "postmaster.pid"))
		postmaster, _, _ := strings.Cut(string(lock), "\n")
		node, server := values(strconv.Itoa(c.PID(n.ID))), values(postmaster)
		if !slices.Contains(node, -15) || !slices.Equal(server, []int{0}) {
			t.Errorf("node %d has the nice values %v, and its server %v", n.ID, node, server)
		}
	}
}
