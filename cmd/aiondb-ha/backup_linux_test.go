package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres"
)

// sql returns the rows of a query on a machine's server.
func (s *site) sql(n int, query string) string {
	s.t.Helper()
	port, _ := strconv.Atoi(s.port)
	conn, err := pgwire.Connect(s.t.Context(), s.machine(n)+"/data/postgres", port+200, postgres.AdminRole, "postgres")
	if err != nil {
		s.t.Fatal(err)
	}
	defer conn.Close()
	rows, err := conn.Query(s.t.Context(), query)
	if err != nil {
		s.t.Fatal(err)
	}
	return fmt.Sprint(rows)
}

//test:long
func TestBackupsRestoreACluster(t *testing.T) {
	_, err := postgres.FindBin()
	if _, missing := exec.LookPath("pgbackrest"); err != nil || missing != nil {
		t.Skip("needs PostgreSQL and pgBackRest")
	}
	s, must := newSite(t), func(errs ...error) {
		if t.Helper(); errors.Join(errs...) != nil {
			t.Fatal(errs)
		}
	}
	s.dir, err = os.MkdirTemp("", "pg-") // short, and open to the user of PostgreSQL
	t.Cleanup(func() { os.RemoveAll(s.dir) })
	repo := s.dir + "/repo"
	must(err, os.Chmod(s.dir, 0o711), os.Mkdir(repo, 0o750))
	const join, engine = "setup join node.invitation", " --engine postgres --profile calm"
	s.want(1, "setup init "+s.address(1)+","+s.address(2)+engine, 0, "")
	s.serve(1)
	s.want(2, join, 0, "")
	s.serve(2)
	s.want(2, join, 0, "The cluster runs")
	s.want(1, "backup", 1, "not set up")

	s.want(2, "setup backup --dry-run "+repo, 0, "would use")
	s.want(1, "setup backup "+repo, 0, "same command on node 2")
	must(os.Rename(repo, repo+".mounted"), os.Mkdir(repo, 0o750))
	s.want(2, "setup backup "+repo, 1, "not the same repository here as on node 1")
	must(os.Remove(repo), os.Rename(repo+".mounted", repo))
	s.want(2, "postgres set archive_command=true", 0, "")
	s.until(2, "postgres show archive_command", "in effect")
	s.want(2, "setup backup "+repo, 1, "of your own")
	s.want(2, "postgres unset archive_command", 0, "")
	s.want(2, "postgres set work_mem=7MB", 0, "")
	s.until(2, "postgres show work_mem", "in effect")
	s.want(2, "setup backup "+repo, 0, "restarted")
	for n := 1; n <= 2; n++ {
		s.want(n, "postgres restart "+s.machine(n)+"/data", 0, "restarted")
		if _, out := s.run(n, "status"); strings.Contains(out, "does not serve") {
			t.Errorf("after the restart, machine %d says:\n%s", n, out)
		}
	}
	s.want(3, join, 1, "the invitation lacks their repository")

	primary := 1
	if s.sql(1, "SELECT pg_is_in_recovery()") == "[[t]]" {
		primary = 2
	}
	s.sql(primary, "CREATE TABLE t AS SELECT 42")
	s.want(3-primary, "backup", 1, fmt.Sprint("on node ", primary))
	s.want(3-primary, "backup --if-primary", 0, "not the primary")
	s.until(primary, "backup --is-due", "no backup since")
	s.want(primary, "backup", 0, "F is complete")
	s.want(primary, "backup --is-due", 1, "no backup is due")

	t.Chdir(t.TempDir())
	drill := "setup init " + s.address(4) + engine + " --restore " + repo
	s.want(4, drill+" --dry-run", 0, "it restores the backup")
	must(os.Mkdir(s.machine(4), 0o711), os.Chmod(s.machine(4), 0o711)) // the dry run has not made it
	s.want(4, drill+" --to 2999-01-01T00:00Z", 1, "no commit after the target")
	s.want(4, drill, 0, "Restored to ")
	s.serve(4)
	s.want(4, drill, 0, "The cluster runs")
	s.want(4, drill+" --to 2999-01-01T00:00Z", 1, "has not begun with")
	s.until(4, "postgres show work_mem", "7MB")
	if got := s.sql(4, `TABLE t; SHOW archive_mode;
		SELECT name FROM pg_file_settings WHERE name ~ '_command|work_mem'`); got != "[[42] [off] [work_mem]]" {
		t.Errorf("the restored cluster has %s", got)
	}
	s.want(4, "setup backup "+repo, 1, "the backups of another cluster")
}
