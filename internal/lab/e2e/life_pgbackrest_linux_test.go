package e2e

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/life"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// backRestEnv names a pgBackRest that knows both versions of PostgreSQL. The default is the one in the PATH.
const backRestEnv = "AIONDB_TEST_PGBACKREST"

// backRest is pgBackRest with a repository in a directory that all nodes share.
type backRest struct {
	l             *living
	program, repo string // the program meets the faults of the archive
	major         string // of the stanza
}

func newBackRest(l *living) backupTool {
	installed, err := exec.LookPath(cmp.Or(os.Getenv(backRestEnv), "pgbackrest"))
	if err != nil {
		l.t.Fatalf("%v: install pgBackRest, or name it in %s", err, backRestEnv)
	}
	b := &backRest{l: l, program: l.home + "/pgbackrest", repo: l.sharedDir("repo")}
	config := fmt.Sprintf("[global]\nrepo1-path=%s\nrepo1-bundle=y\nrepo1-retention-full=99\ncompress-type=lz4\n"+
		"start-fast=y\nlog-level-file=off\nlog-level-console=off\nlog-level-stderr=warn\nlock-path=%s\nspool-path=%[2]s\n",
		b.repo, l.sharedDir("locks"))
	script := fmt.Sprintf("#!/bin/sh\n%s\nexec %s --config=%s.conf --stanza=life \"$@\"\n", l.archiveFaults(), installed,
		b.program)
	l.must(errors.Join(os.WriteFile(b.program+".conf", []byte(config), 0o644),
		os.WriteFile(b.program, []byte(script), 0o755)))
	return b
}

func (b *backRest) environ(n localcluster.Node) []string {
	return []string{"PGBACKREST_PG1_PATH=" + n.PostgresDir() + "/data"}
}

func (b *backRest) settings() []string {
	return []string{"archive_command=" + b.program + " archive-push %p"}
}

func (b *backRest) archiveDir() string { return b.repo + "/archive" }

func (b *backRest) run(args ...string) (string, error) {
	return outputOf(b.l.asPostgres(b.program, args...))
}

func (b *backRest) take(n localcluster.Node) error {
	server := []string{"--pg1-path=" + n.PostgresDir() + "/data", "--pg1-socket-path=" + n.PostgresDir(),
		fmt.Sprint("--pg1-port=", n.PostgresPort())}
	major, err := os.ReadFile(n.PostgresDir() + "/data/PG_VERSION")
	if err == nil && b.major == "" {
		_, err = b.run(append(server, "stanza-create")...)
	} else if err == nil && b.major != string(major) {
		_, err = b.run(append(server, "stanza-upgrade")...)
	}
	if err == nil {
		b.major = string(major)
		_, err = b.run(append(server, "backup")...)
	}
	return err
}

func (b *backRest) list() (all []life.Backup, _ error) {
	var stanzas [1]struct {
		DB     []struct{ Version string }
		Backup []struct {
			Label        string
			Archive, LSN struct{ Start, Stop string }
			Database     struct{ ID int }
			Timestamp    struct{ Stop int64 }
		}
	}
	out, err := b.run("info", "--output=json")
	if err = errors.Join(err, json.Unmarshal([]byte(out), &stanzas)); err != nil {
		return nil, err
	}
	for _, set := range stanzas[0].Backup {
		backup := life.Backup{Name: set.Label, Ended: time.Unix(set.Timestamp.Stop+1, 0).Sub(b.l.began)}
		var errs [3]error
		backup.Start, errs[0] = parsePosition(set.Archive.Start[:8] + " " + set.LSN.Start)
		backup.End, errs[1] = parsePosition(set.Archive.Stop[:8] + " " + set.LSN.Stop)
		backup.Major, errs[2] = strconv.Atoi(stanzas[0].DB[set.Database.ID-1].Version)
		all, err = append(all, backup), errors.Join(err, errors.Join(errs[:]...))
	}
	return all, err
}

func (b *backRest) restore(backup life.Backup, target, dir string) (*loneServer, error) {
	args := []string{"restore", "--pg1-path=" + dir, "--set=" + backup.Name, "--target-timeline=" + b.l.timeline(backup)}
	if target != "" {
		args = append(args, "--type=time", "--target="+target, "--target-action=promote")
	}
	if _, err := b.run(args...); err != nil {
		return nil, err
	}
	return b.l.startLone(backup.Major, dir,
		"restore_command="+unlessAbsentHistory(b.archiveDir()+"/life/*")+b.program+" --pg1-path="+dir+" archive-get %f %p")
}
