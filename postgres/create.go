package postgres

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
// timeline receives the current file again from its start, so large files delay a failover.
const segmentMB = "4"

// defaults are the settings in a new database that operators may change.
const defaults = `
# Written by aiondb-ha for a new database. docs/postgresql-settings.md has the settings that it
# gives on the command line; those have precedence.
wal_keep_size = 512MB           # how far behind a replica may be without a new copy
log_line_prefix = '%m [%p] '
`

// usualWALSizes are PostgreSQL's defaults. initdb counts them in files, so it writes less for small ones.
const usualWALSizes = "max_wal_size = 1GB\nmin_wal_size = 80MB\n"

// usualSegmentSize is the size of a WAL file for which initdb writes usualWALSizes.
const usualSegmentSize = 16 << 20

// hintAtWALSize tells of the max_wal_size that earlier releases have given a new database.
func (s *server) hintAtWALSize() {
	text, _ := conf.ReadSettings(s.path(dataDir), func(string) {}) // the start of the server reports an error
	if w, _ := wal.Open(s.path(dataDir)); w.SegmentSize == 4<<20 && conf.Setting(text, "max_wal_size") == "256MB" {
		s.cfg.Logger.Info("max_wal_size is 256MB, a quarter of PostgreSQL's default, which makes checkpoints frequent: " +
			"run `aiondb-ha postgres set max_wal_size=1GB`")
	}
}

// hostRules is pg_hba.conf of a new database. pg_ident.conf has the map.
const hostRules = `# TYPE  DATABASE     USER       ADDRESS  METHOD
local   all          all                 peer map=aiondb_ha
local   replication  all                 peer map=aiondb_ha
host    replication  ` + replicationRole + `  all      scram-sha-256
host    all          all        all      scram-sha-256
`

// roles creates the role for replicas. It may do what pg_basebackup and pg_rewind need. An adopted
// database may have it already.
const roles = `
DO $$ BEGIN IF to_regrole('` + replicationRole + `') IS NULL THEN CREATE ROLE ` + replicationRole + `; END IF; END $$
ALTER ROLE ` + replicationRole + ` LOGIN REPLICATION PASSWORD %s
GRANT pg_checkpoint TO ` + replicationRole + `
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean) TO ` + replicationRole + `
GRANT EXECUTE ON FUNCTION pg_stat_file(text, boolean) TO ` + replicationRole + `
GRANT EXECUTE ON FUNCTION pg_read_binary_file(text) TO ` + replicationRole + `
GRANT EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean) TO ` + replicationRole + `
`

// checkInitOptions rejects options for initdb that the node must choose itself.
func checkInitOptions(options []string) error {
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

// initdb creates a data directory. By default, letters have their case as in Unicode, and the collation is
// by code point: it must not depend on the C library of a node, because indexes are copied.
func (s *server) initdb(ctx context.Context, dir string) (err error) {
	locales := [][]string{{"--lc-ctype=C.UTF-8"}, nil} // not every system has that one
	if s.programs.Major >= 17 {
		builtin := []string{"--locale-provider=builtin", "--builtin-locale=C.UTF-8"}
		locales = [][]string{slices.Concat(builtin, locales[0]), builtin}
	}
	if regexp.MustCompile(`locale|--lc-c|--encoding`).MatchString(strings.Join(s.cfg.InitOptions, " ")) {
		locales = [][]string{nil}
	}
	for _, locale := range locales {
		if err != nil {
			s.cfg.Logger.Warn("cannot create a database with the locale C.UTF-8; trying C", "error", err)
		}
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		_, err = s.programs.Run(ctx, "initdb", slices.Concat([]string{"-D", dir, "-U", AdminRole, "--encoding=UTF8",
			"--data-checksums",
			"--wal-segsize=" + segmentMB, "--auth-local=peer", "--auth-host=reject", "--no-sync"}, locale, s.cfg.InitOptions)...)
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

// create makes a new database.
func (st *store) create(ctx context.Context) error {
	began := time.Now()
	s := st.server
	fresh := s.path(newDataDir)
	if err := errors.Join(st.checkReplaceable(), st.endRejoin()); err != nil {
		return err
	}
	if err := s.initdb(ctx, fresh); err != nil {
		return err
	}
	for name, text := range map[string]string{"pg_hba.conf": hostRules, "pg_ident.conf": s.identities()} {
		if err := s.account.WriteFile(filepath.Join(fresh, name), []byte(text)); err != nil {
			return err
		}
	}
	path := filepath.Join(fresh, "postgresql.conf")
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	tls, err := s.enableTLS(ctx, fresh)
	if err != nil {
		return err
	}
	text = append(text, defaults+tls...)
	if w, err := wal.Open(fresh); err != nil {
		return err
	} else if w.SegmentSize < usualSegmentSize {
		text = append(text, usualWALSizes...)
	}
	if err := s.account.WriteFile(path, text); err != nil {
		return err
	}
	password, err := s.password()
	if err != nil {
		return err
	}
	if err := s.alone(ctx, fresh, fmt.Sprintf(strings.TrimPrefix(roles, "\n"), password)); err != nil {
		return err
	}
	if err := s.programs.SyncData(ctx, fresh); err != nil {
		return err
	}
	if err := errors.Join(files.Remove(s.path(dataDir)), st.save(originFile+".new", origin{Unused: true})); err != nil {
		return err
	}
	moves := []move{{fresh, s.path(dataDir)}, {s.path(originFile + ".new"), s.path(originFile)}}
	if err := st.commit(exchange{Move: moves}); err != nil {
		return err
	}
	s.cfg.Logger.Info("created a new database", "directory", s.path(dataDir), "took", time.Since(began))
	return nil
}

// alone runs SQL on the data in a directory, one command a line, without a server. The first error ends it.
func (s *server) alone(ctx context.Context, dir, commands string, more ...parameter) error {
	more = append(more, parameter{"synchronous_standby_names", ""}, parameter{"exit_on_error", "on"},
		parameter{"wal_log_hints", "on"}, parameter{"recovery_init_sync_method", process.SyncMethod},
		parameter{"log_min_error_statement", "panic"}, parameter{"log_checkpoints", "off"}) // a statement has the password
	for pair := range slices.Chunk(s.sessionSettings(), 2) {
		if !slices.Contains([]string{"aiondb_guard.for_node", "role", "exit_on_error"}, pair[0]) {
			more = append(more, parameter{pair[0], pair[1]})
		}
	}
	single := s.programs.Command(ctx, "postgres", slices.Concat([]string{"--single"}, ownFiles(dir), options(more),
		options(noRecoveryTarget), []string{"postgres"})...)
	single.Stdin = strings.NewReader(commands)
	if _, err := single.Output(); err != nil {
		return fmt.Errorf("run PostgreSQL in single-user mode: %w", process.CommandError(nil, err))
	}
	return nil
}

// identities is pg_ident.conf of a new database. Every user may connect as the role of the
// same name, and two of them as the superuser.
func (s *server) identities() string {
	return fmt.Sprintf(`# MAPNAME  SYSTEM-USERNAME  PG-USERNAME
aiondb_ha  /^(.*)$  \1
aiondb_ha  root  %s
aiondb_ha  %q  %s
`, AdminRole, s.account.Name, AdminRole)
}

// password returns the password for replication as an SQL literal.
func (s *server) password() (string, error) {
	text, err := os.ReadFile(s.path(passFile))
	if err != nil {
		return "", err
	}
	_, password, ok := strings.Cut(strings.TrimSpace(string(text)), ":"+replicationRole+":")
	if !ok {
		return "", fmt.Errorf("%s has no password for %s", s.path(passFile), replicationRole)
	}
	return pgwire.Quote(password)
}
