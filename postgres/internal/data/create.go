package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// segmentMB is the size of the WAL files of a new database. A replica that changes to a new
// timeline writes the current file again from its start, so large files delay a failover.
const segmentMB = "4"

// defaults are the settings in a new database that operators may change.
const defaults = `
# Written by aiondb-ha for a new database. docs/postgresql/settings.md has the settings that it
# gives on the command line; those have precedence.
wal_keep_size = 512MB           # how far behind a replica may be without a new copy
log_line_prefix = '%m [%p] '
`

// usualWALSizes are PostgreSQL's defaults. initdb counts them in files, so it writes less for small ones.
const usualWALSizes = "max_wal_size = 1GB\nmin_wal_size = 80MB\n"

// usualSegmentSize is the size of a WAL file for which initdb writes usualWALSizes.
const usualSegmentSize = 16 << 20

// HintAtWALSize tells of the max_wal_size that earlier releases have given a new database.
func HintAtWALSize(home *process.Home) {
	text, _ := conf.ReadSettings(home.Data(), func(string) {}) // the start of the server reports an error
	if w, _ := wal.Open(home.Data()); w.SegmentSize == 4<<20 && conf.Setting(text, "max_wal_size") == "256MB" {
		home.Log.Info("max_wal_size is 256MB, a quarter of PostgreSQL's default, which makes checkpoints frequent: " +
			"run `aiondb-ha postgres set max_wal_size=1GB`")
	}
}

// roles creates the role for replicas. It may do what pg_basebackup and pg_rewind need. An adopted
// database may have it already.
const roles = `
DO $$ BEGIN IF to_regrole('` + process.ReplicationRole + `') IS NULL THEN CREATE ROLE ` +
	process.ReplicationRole + `; END IF; END $$
ALTER ROLE ` + process.ReplicationRole + ` LOGIN REPLICATION PASSWORD %s
GRANT pg_checkpoint TO ` + process.ReplicationRole + `
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean) TO ` + process.ReplicationRole + `
GRANT EXECUTE ON FUNCTION pg_stat_file(text, boolean) TO ` + process.ReplicationRole + `
GRANT EXECUTE ON FUNCTION pg_read_binary_file(text) TO ` + process.ReplicationRole + `
GRANT EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean) TO ` + process.ReplicationRole + `
`

// CheckInitOptions rejects options for initdb that the node must choose itself.
func CheckInitOptions(options []string) error {
	allowed := []string{"--encoding=", "--locale=", "--locale-provider=", "--lc-", "--icu-", "--builtin-locale=",
		"--no-locale", "--text-search-config=", "--wal-segsize=", "--data-checksums", "--no-data-checksums"}
	for _, option := range options {
		if !slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(option, prefix) }) {
			return fmt.Errorf("the option %q for initdb is not supported: it must start with one of %s", option,
				strings.Join(allowed, " "))
		}
	}
	return nil
}

// Initdb creates a data directory. By default, letters have their case as in Unicode, and the collation is
// by code point: it must not depend on the C library of a node, because indexes are copied.
func Initdb(ctx context.Context, home *process.Home, dir string, options []string) (err error) {
	locales := [][]string{{"--lc-ctype=C.UTF-8"}, nil} // not every system has that one
	if home.Programs().Major >= 17 {
		builtin := []string{"--locale-provider=builtin", "--builtin-locale=C.UTF-8"}
		locales = [][]string{slices.Concat(builtin, locales[0]), builtin}
	}
	if regexp.MustCompile(`locale|--lc-c|--encoding`).MatchString(strings.Join(options, " ")) {
		locales = [][]string{nil}
	}
	for _, locale := range locales {
		if err != nil {
			home.Log.Warn("cannot create a database with the locale C.UTF-8; trying C", "error", err)
		}
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		args := []string{"-D", dir, "-U", process.AdminRole, "--encoding=UTF8", "--data-checksums",
			"--wal-segsize=" + segmentMB, "--auth-local=peer", "--auth-host=reject", "--no-sync"}
		_, err = home.Programs().Run(ctx, "initdb", slices.Concat(args, locale, options)...)
		if err == nil || ctx.Err() != nil || process.OutOfSpace(err.Error()) {
			break
		}
	}
	return err
}

// Create makes a new database.
func (st *Store) Create(ctx context.Context) error {
	began, s := time.Now(), st.Server
	fresh := s.Path(newDataDir)
	if err := errors.Join(st.CheckReplaceable(), st.EndRejoin()); err != nil {
		return err
	}
	if err := Initdb(ctx, s.Home, fresh, st.initOptions); err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(fresh, conf.MainFile))
	if err != nil {
		return err
	}
	more, err := conf.EnableTLS(ctx, s.Home, fresh)
	if err != nil {
		return err
	}
	if w, err := wal.Open(fresh); err != nil {
		return err
	} else if w.SegmentSize < usualSegmentSize {
		more += usualWALSizes
	}
	for name, text := range map[string]string{conf.MainFile: string(text) + defaults + more,
		conf.RulesFile: conf.HostRules, "pg_ident.conf": conf.Identities(s.Home)} {
		if err := s.Account().WriteFile(filepath.Join(fresh, name), []byte(text)); err != nil {
			return err
		}
	}
	password, err := password(s.Home)
	if err != nil {
		return err
	}
	if err := Alone(ctx, s.Home, fresh, fmt.Sprintf(strings.TrimPrefix(roles, "\n"), password)); err != nil {
		return err
	}
	if err := errors.Join(s.Programs().SyncData(ctx, fresh), files.Remove(s.Data()),
		s.Save(OriginFile+".new", Origin{Unused: true})); err != nil {
		return err
	}
	moves := []move{{fresh, s.Data()}, {s.Path(OriginFile + ".new"), s.Path(OriginFile)}}
	if err := st.commit(exchange{Move: moves}); err != nil {
		return err
	}
	s.Log.Info("created a new database", "directory", s.Data(), "took", time.Since(began))
	return nil
}

// Alone runs SQL on the data in a directory, one command a line, without a server. The first error ends it.
// more has names and values of settings, in turn.
func Alone(ctx context.Context, home *process.Home, dir, commands string, more ...string) error {
	more = append(more, "synchronous_standby_names", "", "exit_on_error", "on", "wal_log_hints", "on",
		"recovery_init_sync_method", process.SyncMethod, "log_checkpoints", "off",
		"log_min_error_statement", "panic") // a statement has the password
	for pair := range slices.Chunk(home.Programs().SessionSettings(), 2) {
		if !slices.Contains([]string{"aiondb_guard.for_node", "role", "exit_on_error"}, pair[0]) {
			more = append(more, pair...)
		}
	}
	args := slices.Concat([]string{"--single"}, conf.Args(dir, more...), []string{"postgres"})
	single := home.Programs().Command(ctx, "postgres", args...)
	single.Stdin = strings.NewReader(commands)
	if _, err := single.Output(); err != nil {
		return fmt.Errorf("run PostgreSQL in single-user mode: %w", process.CommandError(nil, err))
	}
	return nil
}

// password returns the password for replication as an SQL literal.
func password(home *process.Home) (string, error) {
	saved, err := process.Password(home)
	if err != nil {
		return "", err
	}
	return pgwire.Quote(string(saved.Bytes()))
}
