package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// redrawEvery is the number of steps from one draw of the settings that need no restart to the next.
const redrawEvery = 8

// pgSetting is a part of postgresql.conf as some users have it.
type pgSetting struct {
	name    string
	restart bool // it takes one, so it is drawn once for a run
	since   int  // the first major version that has it
	text    string
}

var pgSettings = []pgSetting{
	{"collector", true, 0, "logging_collector = on\nlog_directory = '../log'\nlog_destination = csvlog"},
	{"archive", true, 0, "archive_mode = on\narchive_command = 'test -f %p'"},
	{"logical", true, 0, "wal_level = logical"},
	{"slot-sync", true, 17, "wal_level = logical\nhot_standby_feedback = on\nsync_replication_slots = on"},
	{"restored", true, 0, "recovery_target_time = '2001-01-01'\nrecovery_target_action = promote"},
	{"commit-times", true, 0, "track_commit_timestamp = on"},
	{"other-tool", false, 0, "synchronous_standby_names = 'node2'\nprimary_slot_name = gone\nsynchronous_commit = off"},
	{"serializable", false, 0, "default_transaction_isolation = serializable"},
	{"read-only", false, 0, "default_transaction_read_only = on"},
	{"timeouts", false, 0, "statement_timeout = 1\nlock_timeout = 1\nidle_session_timeout = 100"},
	{"quiet-log", false, 0, "log_min_messages = fatal\nlog_line_prefix = '%t '"},
	{"patient-replay", false, 0, "max_standby_streaming_delay = -1\nmax_standby_archive_delay = -1"},
	{"feedback", false, 0, "hot_standby_feedback = on"},
	{"little-wal", false, 0, "wal_keep_size = 0\naiondb_ha.slot_limit = '8MB'"},
	{"checkpoints", false, 0, "checkpoint_timeout = 30s\nmax_wal_size = 32MB\nmin_wal_size = 8MB"},
	{"compression", false, 0, "wal_compression = on"},
}

// workloadSettings are what the workloads need. The recorded clients are superusers, so they still get in
// when a workload has taken all other connections.
const workloadSettings = "max_prepared_transactions = 10\nsuperuser_reserved_connections = 80\n"

// drawSettings returns the names and the text of about half of the settings. Those that take a restart are the
// same in every turn of a seed.
func drawSettings(seed uint64, turn, major int) (names []string, text string) {
	random := map[bool]*rand.Rand{true: drawing(seed, "start", 0), false: drawing(seed, "reload", turn)}
	text = workloadSettings
	for _, s := range pgSettings {
		if random[s.restart].IntN(2) == 0 && major >= s.since {
			names, text = append(names, s.name), text+s.text+"\n"
		}
	}
	return names, text
}

// drawing returns the random numbers for one decision, which so depends on no other.
func drawing(seed uint64, purpose string, n int) *rand.Rand {
	var key [32]byte
	copy(key[:], fmt.Sprintf("%x %x %s", seed, n, purpose))
	return rand.New(rand.NewChaCha8(key))
}

func (r *run) drawsForPostgres() bool { return r.engine.Name == engines.Postgres.Name && !r.cfg.Plain }

func (r *run) settingsPath() (string, error) {
	return filepath.Abs(filepath.Join(r.dir.path, "drawn.conf"))
}

// writeSettings replaces the file that all servers include.
func (r *run) writeSettings(turn int) error {
	major := 0
	for _, n := range r.cluster.Nodes() {
		version, _ := os.ReadFile(pgFile(n, "PG_VERSION")) // a node may be replacing its data
		found, _ := strconv.Atoi(strings.TrimSpace(string(version)))
		major = max(major, found)
	}
	names, text := drawSettings(r.cfg.Seed, turn, major)
	r.verdict.Settings = append(r.verdict.Settings, fmt.Sprintf("PostgreSQL %d: %s", major, strings.Join(names, ", ")))
	path, err := r.settingsPath()
	if err != nil {
		return err
	}
	const readable = 0o644 // by the user of the servers
	return errors.Join(os.WriteFile(path+".new", []byte(text), readable), os.Chmod(path+".new", readable),
		os.Rename(path+".new", path))
}

func pgFile(n localcluster.Node, name string) string {
	return filepath.Join(n.PostgresDir(), "data", name)
}

// configureServers restarts a new cluster with the first settings. Nodes that join later copy them.
func (r *run) configureServers(ctx context.Context) error {
	if err := again(ctx, func() error { // on a busy machine the primary may change meanwhile
		primary, err := r.cluster.WaitWhole(ctx)
		if err == nil {
			err = execute(ctx, r.cluster.Node(primary.NodeID), workloadSchema)
		}
		return err
	}); err != nil {
		return fmt.Errorf("prepare the workloads: %w", err)
	}
	path, err := r.settingsPath()
	if err = errors.Join(err, r.writeSettings(0)); err != nil {
		return fmt.Errorf("draw the settings: %w", err)
	}
	quoted := strings.NewReplacer(`\`, `\\`, "'", "''").Replace(path)
	for _, n := range r.cluster.DataNodes() {
		if err := errors.Join(appendLine(pgFile(n, "postgresql.conf"), "include '"+quoted+"'"),
			appendLine(pgFile(n, "pg_ident.conf"), "aiondb_ha /. "+crowdRole)); err != nil {
			return err
		}
	}
	for _, n := range r.cluster.Nodes() {
		if _, err := r.cluster.Terminate(n.ID, r.scaled(endGrace)); err != nil {
			return err
		}
	}
	if err := r.cluster.StartAll(); err != nil {
		return err
	}
	_, err = r.cluster.WaitPrimary(ctx, 0)
	return err
}

func appendLine(path, line string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, line)
	return errors.Join(err, f.Close())
}

// redraw gives the servers new settings if it is time for that.
func (r *run) redraw(ctx context.Context, s Step) error {
	if !r.drawsForPostgres() || s.N%redrawEvery != 0 {
		return nil
	}
	if err := r.writeSettings(s.N / redrawEvery); err != nil {
		return fmt.Errorf("draw new settings: %w", err)
	}
	r.printSettings()
	ctx, cancel := context.WithTimeout(ctx, r.scaled(successorTimeout))
	defer cancel()
	for _, n := range r.cluster.Nodes() {
		_ = execute(ctx, n, "SELECT pg_reload_conf()") // one that is starting keeps other settings, as happens to users
	}
	return nil
}

func (r *run) printSettings() {
	if drawn := r.verdict.Settings; len(drawn) > 0 {
		r.Line("  settings %s", drawn[len(drawn)-1])
	}
}
