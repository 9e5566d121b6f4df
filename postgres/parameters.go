package postgres

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

// parameter is a setting on the server's command line, where it takes precedence over the
// configuration files. pg_rewind and pg_basebackup copy those from another node, so nothing
// that belongs to one node may be in them.
type parameter struct{ name, value string }

// parameters returns the settings that the node needs. docs/postgresql-settings.md explains them.
func (s *server) parameters(l launch) []parameter {
	host := s.host
	if host == "" {
		host = "*"
	}
	slot := ""
	if l.syncsSlots() {
		slot = stream.MemberName(s.cfg.NodeID)
	}
	restore, timeline := "", "latest"
	if c := l.catchUp; c != nil {
		restore, timeline = c.command, strconv.FormatUint(uint64(c.epoch), 10)
	}
	all := []parameter{
		{"listen_addresses", host},
		{"port", strconv.Itoa(s.port)},
		{"unix_socket_directories", s.cfg.Dir},
		{"cluster_name", stream.NodeName(s.cfg.NodeID)},
		{"primary_conninfo", "service=" + stream.ServiceName + " dbname=postgres"}, // copies of slots need the name here
		{"synchronous_standby_names", l.names.Synchronous(l.quorum)},
		{"primary_slot_name", slot},
		{"synchronous_commit", "on"},
		{"restore_command", restore},
		{"recovery_target_timeline", timeline},
		{"hot_standby", strconv.FormatBool(!l.lowering)},
		{"wal_log_hints", "on"},
		{"wal_receiver_status_interval", "1s"},
		{"restart_after_crash", "off"},
		{"recovery_init_sync_method", process.SyncMethod},
	}
	if s.programs.Major < 16 {
		all = append(all, parameter{"promote_trigger_file", ""})
	}
	for _, name := range slices.Sorted(maps.Keys(replicaTimers)) {
		if value := replicaTimers[name]; !l.primary && l.configured[name] != value { // a later line overrides the node's
			all = append(all, parameter{name, value})
		}
	}
	if l.undelayed {
		all = append(all, parameter{"recovery_min_apply_delay", "0"})
	}
	return slices.Concat(all, noRecoveryTarget, l.raised(), s.guardParameters(l.configured["shared_preload_libraries"]))
}

// raised returns the limits that are higher than in the configuration.
func (l launch) raised() (raised []parameter) {
	for _, limit := range limits {
		if value := l.limits[limit.name]; value > number(l.configured[limit.name]) {
			raised = append(raised, parameter{limit.name, strconv.Itoa(value)})
		}
	}
	return raised
}

// syncsSlots reports whether PostgreSQL copies the logical slots of the primary, which needs a physical one.
func (l launch) syncsSlots() bool { return l.configured["sync_replication_slots"] == "on" }

// noRecoveryTarget overrides what a restore leaves in the configuration. A replica would stop there, or
// promote itself.
var noRecoveryTarget = []parameter{{"recovery_target", ""}, {"recovery_target_lsn", ""}, {"recovery_target_name", ""},
	{"recovery_target_time", ""}, {"recovery_target_xid", ""}}

// options returns settings as arguments of the program postgres.
func options(parameters []parameter) (args []string) {
	for _, p := range parameters {
		args = append(args, "-c", p.name+"="+p.value)
	}
	return args
}

// ownFiles makes a server use a directory and the configuration in it, whatever that says about
// other places.
func ownFiles(dir string) []string {
	return []string{"-D", dir, "-c", "data_directory=" + dir, "-c", "hba_file=" + filepath.Join(dir, "pg_hba.conf"),
		"-c", "ident_file=" + filepath.Join(dir, "pg_ident.conf"), "-c", "external_pid_file="}
}

// conninfo returns a connection string of keywords and values.
func conninfo(pairs ...string) string {
	var b strings.Builder
	escape := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	for i := 0; i < len(pairs); i += 2 {
		if i > 0 {
			b.WriteByte(' ')
		}
		fmt.Fprintf(&b, "%s='%s'", pairs[i], escape.Replace(pairs[i+1])) //nolint:gosec // the length is even
	}
	return b.String()
}
