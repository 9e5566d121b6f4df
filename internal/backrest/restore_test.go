package backrest

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres"
)

// A plain server goes from timeline 1 to 12, as in a recovery. Each commit has a WAL file of its own. A limit
// and a tablespace are newer than the first backup, a database is dropped just after one target and during another, and
// the second backup is damaged.
//
//test:long
func TestRestoreAcrossAJump(t *testing.T) {
	bin, err := postgres.FindBin()
	if _, missing := exec.LookPath("pgbackrest"); err != nil || missing != nil {
		t.Skip("needs PostgreSQL and pgBackRest")
	}
	bin = cmp.Or(os.Getenv("AIONDB_TEST_PG_BIN"), bin)
	dir, err := os.MkdirTemp("", "aiondb-ha-pg-")
	must(t, err)
	defer os.RemoveAll(dir)
	tool := Tool{Stanza: "s", Config: dir + "/conf", Say: t.Logf}
	if os.Geteuid() == 0 {
		u, err := user.Lookup(postgres.DefaultUser)
		must(t, err)
		tool.User = new(syscall.Credential)
		fmt.Sscan(u.Uid+" "+u.Gid, &tool.User.Uid, &tool.User.Gid)
		must(t, os.Chown(dir, int(tool.User.Uid), -1))
	}
	sh := func(script string) string {
		t.Helper()
		out, err := tool.command(t.Context(), "sh", "-ec", `cd "$0"; PATH=$1:$PATH; archive=$(echo repo/archive/s/*-1)
			sql() { psql -XAtq -h "$0" -U postgres -c "$1"; }
			row() { sql "INSERT INTO t VALUES ($1)"; sql 'SELECT pg_walfile_name(pg_switch_wal())'; }
			comments() { for n in $2; do echo '# `+unusedEpoch+`' >$1/0000000$n.history; done; }
			`+script, dir, bin).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	tool.Options, _ = At(dir + "/repo")
	must(t, os.WriteFile(tool.Config, tool.Options.Text("s", Server{dir, 5432, "postgres"}), 0o644))
	must(t, os.Chmod(tool.Config, 0o644))
	defer sh("pg_ctl -D data -m immediate stop || true")
	version := sh(`initdb -D data -U postgres -A trust -N --wal-segsize=1 >log; mkdir out space newer
		printf '%s\n' "listen_addresses=''" "unix_socket_directories='$0'" archive_mode=on fsync=off port=5432 \
			autovacuum=off "archive_command='pgbackrest --stanza=s archive-push %p'" >>data/postgresql.conf
		pg_ctl -s -D data -l log start; sql "CREATE TABLESPACE space LOCATION '$0/space'"
		sql 'CREATE TABLE t (n int) TABLESPACE space'; sql 'CREATE DATABASE shop'; cat data/PG_VERSION`)
	must(t, tool.Create(t.Context()))
	primary := Primary{Dir: dir, Version: version, Epoch: 1, Settings: "a"}
	sh("mkdir -m 0 data/unreadable")
	if _, err := tool.Take(t.Context(), primary); err == nil {
		t.Fatal("a backup has left a directory out")
	}
	sh("test -d pgbackrest/unfinished/first; rmdir data/unreadable")
	b, err := tool.Take(t.Context(), primary)
	must(t, err)
	sh("test ! -e pgbackrest/unfinished")
	sh(fmt.Sprintf(`row 1; pg_ctl -D data stop; comments data/pg_wal '2 3 4 5 6 7 8 9 A B'; touch data/standby.signal
		pg_ctl -D data -l log -o '--recovery_target_timeline=current --max_prepared_transactions=1' start
		pg_ctl -D data promote; sql "BEGIN; PREPARE TRANSACTION 'p'"; sql "COMMIT PREPARED 'p'"; row 2
		sql "CREATE TABLESPACE newer LOCATION '$0/newer'"; sql 'CREATE TABLE u TABLESPACE newer AS SELECT 1'
		sql 'SELECT pg_sleep_until(to_timestamp(%d))'`, b.ended().Unix()))
	var between, during, late Target
	must(t, between.Set(sh("sql 'SELECT now()'")))
	// The drop waits for a checkpoint after it has marked the database.
	must(t, during.Set(sh(`pid=$(sql "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
		trap 'kill -CONT $pid; wait' EXIT; kill -STOP $pid; sql 'DROP DATABASE shop' &
		until sql 'SELECT wait_event FROM pg_stat_activity' | grep -q CheckpointStart; do kill -0 $!; done
		sql 'CREATE SCHEMA earlier'; sql 'SELECT now()'; sql 'CREATE SCHEMA later'`)))
	third := sh("row 3")
	damaged, err := tool.Take(t.Context(), primary)
	must(t, err)
	sh("find repo/backup/s/" + damaged.Label + " -type f ! -name 'backup.manifest*' -delete")
	must(t, late.Set(sh("row 4 >log; sql 'SELECT now()'; pg_ctl -s -D data stop")))

	restore := func(target Target, rows, refusal string) error {
		t.Helper()
		defer sh("rm -rf newer/*")
		const listing = "find repo space -type f -exec cksum {} + | sort"
		before, reader := sh(listing), Tool{Options: tool.Options, User: tool.User, Say: t.Logf}
		p, err := reader.Plan(t.Context(), target)
		if err == nil {
			_, err = reader.Restore(t.Context(), p, bin, dir+"/out")
		}
		if wantError(t, err, refusal); sh(listing) != before {
			t.Fatal("the restore has changed the repository or the original tablespace")
		} else if err == nil {
			sh("echo 'SELECT array_agg(n) FROM t' | postgres --single -D out/data postgres | grep -F '{" + rows + "}'")
		}
		return err
	}
	sh("rm -f $archive/0000000[2-9AB].history")
	tool.Options["job-retry"] = "0"
	restore(Target{}, "", "newer, which has files of another server")
	sh("pgbackrest --stanza=s expire --set=" + damaged.Label)
	restore(Target{}, "1,2,3,4", "")
	sh("comments $archive '2 3 4 D E'") // as earlier releases have left them
	restore(during, "", `has left "shop" invalid`)
	sh("echo 'SELECT array_agg(n) FROM t' | postgres --single -D out/data postgres | grep -F '{1,2}'")
	restore(between, "1,2", "")
	sh("echo 'SELECT 6 * 7' | postgres --single -D out/data shop | grep 42")
	restore(late, "", "no commit after")
	restore(Target{LSN: 1}, "", "the oldest backup")
	sh("rm $archive/*/" + third + "*")
	_, advice, _ := strings.Cut(restore(Target{}, "", "missing or unreadable").Error(), "--to ")
	must(t, between.Set(strings.Fields(advice)[0]))
	restore(between, "1,2", "")
	sh("comments $archive C")
	restore(Target{}, "", "--timeline 1 follows")
	restore(Target{Timeline: 1}, "1", "")
}
