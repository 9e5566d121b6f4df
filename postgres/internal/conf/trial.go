package conf

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// Trial tries values on a postmaster that has the configuration of a server, but no database and no port. So nothing
// is archived or replicated, and the server may run meanwhile. Only one trial may use a directory at a time.
type Trial struct {
	Programs process.Programs
	Data     string // the data directory of the server
	Dir      string // beside Data, so that relative paths mean the same; Run replaces and removes it
	// Least has the lowest value of each setting that the nodes need some of.
	Least map[string]int
	// Control is a data directory of the version of Programs, if Data has another. The rules are then always tried.
	Control string
	Rules   bool // try the rules even if the values have none
}

// verdict is the error of a trial that has found a mistake, unlike one that could not run.
type verdict struct{ error }

// Run returns why a server would not start or work with values that Validate has accepted.
func (t Trial) Run(ctx context.Context, v Values) (err error) {
	defer func() { err = errors.Join(err, os.RemoveAll(t.Dir)) }()
	if err := t.prepare(v); err != nil {
		return fmt.Errorf("copy the configuration for a trial: %w", err)
	}
	// To compute this, PostgreSQL compares the settings with each other, and loads libraries and certificates.
	megabytes, err := t.show(ctx, "shared_memory_size")
	if err != nil {
		return err
	}
	if has := process.MemoryMB(); has > 0 && megabytes > has {
		return verdict{fmt.Errorf("PostgreSQL would need %d MB of shared memory, and this machine has %d MB",
			megabytes, has)}
	}
	if names := v["session_preload_libraries"]; names != "" { // without them, no client could connect
		if _, err := t.show(ctx, "shared_memory_size", "-c", "shared_preload_libraries="+names); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.Least)) {
		if _, set := v[name]; !set {
			continue
		}
		if value, err := t.show(ctx, name); err != nil {
			return err
		} else if value < t.Least[name] {
			return fmt.Errorf("%s would be %d, and the nodes need at least %d", name, value, t.Least[name])
		}
	}
	if !t.Rules && t.Control == "" && !slices.ContainsFunc(slices.Collect(maps.Keys(v)), IsRule) {
		return nil
	}
	return t.loadRules(ctx)
}

// serverEntry matches what belongs to the database or its process in a data directory.
var serverEntry = regexp.MustCompile(`^(base|global|pg_(commit_ts|dynshmem|logical|multixact|notify|replslot|serial|` +
	`snapshots|stat|stat_tmp|subtrans|tblspc|twophase|wal|xact)|postmaster\.(pid|opts)|(standby|recovery)\.signal|` +
	`backup_label|tablespace_map|current_logfiles|promote|logrotate|PG_VERSION)$`)

// OfServer reports whether an entry of a data directory belongs to the database or its process. The others are
// configuration, logs and an operator's files.
func OfServer(name string) bool { return serverEntry.MatchString(name) }

// prepare makes the directory. What the configuration may refer to is linked into it.
func (t Trial) prepare(v Values) error {
	owner := t.Programs.Account
	err := errors.Join(os.RemoveAll(t.Dir), owner.MakeDir(t.Dir), owner.MakeDir(filepath.Join(t.Dir, "global")),
		owner.MakeDir(filepath.Join(t.Dir, "pg_notify")))
	same := func(text string) string { return text }
	written := map[string]func(string) string{"PG_VERSION": same, "global/pg_control": same, MainFile: WithInclude,
		RulesFile: func(text string) string { return v.WithRules(text, "") }}
	for name, edit := range written {
		from := t.Data
		if name != MainFile && name != RulesFile {
			from = cmp.Or(t.Control, t.Data)
		}
		text, unread := os.ReadFile(filepath.Join(from, name))
		err = errors.Join(err, unread, owner.WriteUnsynced(filepath.Join(t.Dir, name), []byte(edit(string(text)))))
	}
	entries, unread := os.ReadDir(t.Data)
	for _, e := range entries {
		if name := e.Name(); written[name] == nil && name != File && !OfServer(name) {
			err = errors.Join(err, os.Symlink(filepath.Join(t.Data, name), filepath.Join(t.Dir, name)))
		}
	}
	return errors.Join(err, unread, owner.WriteUnsynced(filepath.Join(t.Dir, File), []byte(v.Text(nil))))
}

// command returns a postmaster that complains in English, on its standard error.
func (t Trial) command(ctx context.Context, first []string, more ...string) *exec.Cmd {
	return t.Programs.Command(ctx, "postgres", slices.Concat(first, Args(t.Dir), []string{"-c", "lc_messages=C",
		"-c", "log_destination=stderr", "-c", "logging_collector=off", "-c", "log_line_prefix=",
		"-c", "log_min_messages=warning", "-c", "log_error_verbosity=default"}, more)...)
}

// show returns the value of a setting that is a number.
func (t Trial) show(ctx context.Context, name string, more ...string) (int, error) {
	out, err := t.command(ctx, []string{"-C", name}, more...).Output()
	if exit := (*exec.ExitError)(nil); ctx.Err() == nil && errors.As(err, &exit) {
		return 0, t.complaint(exit.Stderr)
	} else if err != nil {
		return 0, fmt.Errorf("try the values: %w", cmp.Or(ctx.Err(), err))
	}
	return strconv.Atoi(strings.TrimSpace(string(out)))
}

// loadRules starts a small postmaster, because no other program reads pg_hba.conf. If the rules are valid, that
// postmaster goes on to look for the WAL, and ends.
func (t Trial) loadRules(ctx context.Context) error {
	var small []string
	for _, setting := range []string{"listen_addresses=", "unix_socket_directories=.", "shared_buffers=1MB",
		"wal_buffers=64kB", "huge_pages=off", "max_connections=300", "max_locks_per_transaction=10",
		"shared_preload_libraries=", "archive_mode=off", "dynamic_shared_memory_type=sysv"} {
		small = append(small, "-c", setting)
	}
	out, err := t.command(ctx, nil, small...).CombinedOutput()
	if bytes.Contains(out, []byte(`required WAL directory "pg_wal" does not exist`)) {
		return nil
	} else if exit := (*exec.ExitError)(nil); ctx.Err() != nil || !errors.As(err, &exit) {
		return fmt.Errorf("try the rules: %w", cmp.Or(ctx.Err(), err))
	}
	return t.complaint(out)
}

var (
	// chatter matches the lines of a postmaster's output that name no cause.
	chatter = regexp.MustCompile(
		`starting PostgreSQL|listening on|system is shut down|contains errors$|could not load .*hba|` +
			`external PID file|open directory "(base|pg_tblspc)"|line \d+ of configuration file`)
	// decoration matches the time and the severity before a message, and a place in the file of the trial.
	decoration = regexp.MustCompile(`^.*?[A-Z]{3,}:  | in file "[^"]*/` + File + `" line \d+`)
)

// complaint returns what a postmaster has said, as one line.
func (t Trial) complaint(out []byte) error {
	var said []string
	for line := range strings.Lines(strings.ReplaceAll(string(out), t.Dir, t.Data)) {
		if line = strings.TrimSpace(line); line != "" && !chatter.MatchString(line) {
			said = append(said, decoration.ReplaceAllString(line, ""))
		}
	}
	err := errors.New(strings.Join(said, "; "))
	if t.Control != "" { // the event log has the errors of an upgrade
		err = Redact(err, t.Data, nil)
	}
	return verdict{fmt.Errorf("PostgreSQL rejects it: %.600s", err.Error())}
}
