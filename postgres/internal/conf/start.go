package conf

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

// ShownFile has what PostgreSQL has last said about the settings that its command line depends on. Each setting takes
// one run of the program, and a failover may wait for the next start.
const ShownFile = "shown"

// shown is the content of ShownFile.
type shown struct {
	Program string            `json:"program"`
	Lines   []string          `json:"lines"` // of the configuration, about those settings
	Values  map[string]string `json:"values"`
}

// Configured returns the settings in the configuration files that the command line depends on.
func (c *Configurer) Configured(ctx context.Context) (map[string]string, error) {
	text, err := ReadSettings(c.Home.Data(), func(string) {})
	if err != nil {
		return nil, fmt.Errorf("read the configuration of PostgreSQL: %w", err)
	}
	text = WithoutComments(text)
	names := slices.Sorted(maps.Keys(process.Limits))
	for _, name := range []string{"shared_preload_libraries", "sync_replication_slots", "archive_mode"} {
		if Setting(text, name) != "" {
			names = append(names, name)
		}
	}
	values, err := c.showOnce(ctx, text, names)
	if err != nil {
		return nil, err
	}
	for name := range replicaTimers {
		values[name] = Setting(text, name)
	}
	return values, nil
}

// showOnce is Show for several settings, unless the program and the lines of text that set them are unchanged.
func (c *Configurer) showOnce(ctx context.Context, text string, names []string) (_ map[string]string, err error) {
	c.showing.Lock()
	defer c.showing.Unlock()
	in := c.Home.Programs()
	now := shown{Program: fmt.Sprintf("%s %d.%d", in.Bin, in.Major, in.Minor), Values: map[string]string{},
		Lines: regexp.MustCompile(`(?mi)^[^#\n]*\b(`+strings.Join(names, "|")+`)\b.*`).FindAllString(text, -1)}
	var last shown
	lacks := func(name string) bool { _, has := last.Values[name]; return !has }
	if c.Home.Load(ShownFile, &last) == nil && last.Program == now.Program && slices.Equal(last.Lines, now.Lines) &&
		!slices.ContainsFunc(names, lacks) {
		return last.Values, nil
	}
	for _, name := range names {
		if now.Values[name], err = Show(ctx, c.Home, name); err != nil {
			return nil, err
		}
	}
	_ = c.Home.Save(ShownFile, now) // without the file, the next start asks again
	return now.Values, nil
}

// Show lets PostgreSQL read a setting from the configuration files.
func Show(ctx context.Context, home *process.Home, name string) (string, error) {
	out, err := home.Programs().Command(ctx, "postgres", append([]string{"-C", name}, Args(home.Data())...)...).Output()
	if err != nil {
		return "", fmt.Errorf("PostgreSQL rejects its configuration: %w",
			Redact(process.CommandError(nil, err), home.Data(), nil))
	}
	return strings.TrimSpace(string(out)), nil
}

// Prepare writes the configuration for a start, completes its description, and returns its command line.
func (c *Configurer) Prepare(ctx context.Context, l *process.Launch) (args []string, err error) {
	c.choose(ctx, len(l.Quorum.Nodes))
	l.Values = c.forStart()
	if _, err := c.write(l.Values, !l.Primary); err != nil {
		c.Home.Log.Warn("cannot write the cluster's settings", "error", err)
	}
	if l.Configured, err = c.Configured(ctx); err != nil {
		return nil, err
	}
	if err := l.ChooseLimits(ctx, c.Home); err != nil {
		return nil, err
	}
	if ignored := IgnoredTarget(c.Home.Data()); ignored != "" {
		c.Home.Log.Warn(ignored)
	}
	if _, err := c.Access.mapUser(); err != nil {
		c.Home.Log.Warn("cannot add the user of this node to pg_ident.conf", "error", err)
	}
	c.checked.Set(startCheck{marks: marksOf(c.Home)}) // the start is their trial
	return Args(c.Home.Data(), parameters(c.Access.Server, *l)...), nil
}

// UnconfirmedFile exists while a former primary may have commits that the cluster loses. The guard then refuses reads.
const UnconfirmedFile = "unconfirmed"

// AwaitedSlots is the setting with the slots that the consumers of failover slots wait for.
const AwaitedSlots = "synchronized_standby_slots"

// parameters returns the names and values that the node needs. docs/postgresql/settings.md explains them.
func parameters(s *process.Server, l process.Launch) []string {
	slot, restore, timeline := "", "", "latest"
	if l.SyncsSlots() || strings.Contains(l.Configured["shared_preload_libraries"], "pg_failover_slots") { // both need one
		slot = stream.MemberName(s.Node)
	}
	if c := l.CatchUp; c != nil {
		restore, timeline = c.Command, strconv.FormatUint(uint64(c.Epoch), 10)
	}
	all := []string{
		"listen_addresses", cmp.Or(s.Host, "*"),
		"port", strconv.Itoa(s.Port),
		"unix_socket_directories", s.Dir,
		"cluster_name", stream.NodeName(s.Node),
		"primary_conninfo", "service=" + stream.ServiceName + " dbname=postgres", // copies of slots need the name here
		"synchronous_standby_names", l.Names.Synchronous(l.Quorum),
		"primary_slot_name", slot,
		"synchronous_commit", "on",
		"restore_command", restore,
		"recovery_target_timeline", timeline,
		"hot_standby", strconv.FormatBool(!l.Lowering),
		"wal_log_hints", "on",
		"wal_receiver_status_interval", "1s",
		"restart_after_crash", "off",
		"recovery_init_sync_method", process.SyncMethod,
	}
	if l.Gated() {
		all = append(all, AwaitedSlots, stream.GateSlot)
	}
	if l.Programs.Major < 16 {
		all = append(all, "promote_trigger_file", "")
	}
	for _, name := range slices.Sorted(maps.Keys(replicaTimers)) {
		if value := replicaTimers[name]; !l.Primary && l.Configured[name] != value { // a later line overrides the node's
			all = append(all, name, value)
		}
	}
	if l.Undelayed {
		all = append(all, "recovery_min_apply_delay", "0")
	}
	for _, name := range l.Raised() {
		all = append(all, name, strconv.Itoa(l.Limits[name]))
	}
	if guard := strings.TrimSuffix(l.Programs.Guard, ".so"); guard != "" { // the operator's modules stay
		// Otherwise each WAL receiver loads its library from the disk. That of an update may not work with this postmaster,
		// and no other postmaster starts if the update has left the node without a guard.
		modules := strings.TrimPrefix(l.Configured["shared_preload_libraries"]+",libpqwalreceiver,"+guard, ",")
		all = append(all, "shared_preload_libraries", modules, "aiondb_guard.lease_file", s.LeaseFile,
			"aiondb_guard.unconfirmed_file", s.Path(UnconfirmedFile))
	}
	return all
}

// Args returns the arguments with which the program postgres uses a directory and the configuration in it, whatever
// that says about other places. They override the recovery target of a restore, at which a replica would stop or
// promote itself.
//
// more has names and values in turn, which take precedence over the configuration files. pg_rewind and pg_basebackup
// copy those from another node, so nothing that belongs to one node may be in them.
func Args(dir string, more ...string) []string {
	args := []string{"-D", dir}
	own := []string{"data_directory", dir, "hba_file", filepath.Join(dir, RulesFile),
		"ident_file", filepath.Join(dir, "pg_ident.conf"), "external_pid_file", "", "recovery_target", "",
		"recovery_target_lsn", "", "recovery_target_name", "", "recovery_target_time", "", "recovery_target_xid", ""}
	for pair := range slices.Chunk(append(own, more...), 2) {
		args = append(args, "-c", pair[0]+"="+pair[1])
	}
	return args
}

// PointInTime is the page that tells how to go on with restored data.
const PointInTime = "docs/postgresql/backup.md#restoring-to-a-point-in-time"

// IgnoredTarget returns a warning if the configuration in a directory has a recovery target, or "". Args overrides it.
func IgnoredTarget(dir string) string {
	text, _ := ReadSettings(dir, func(string) {}) // the start reports an error
	if text = strings.ToLower(WithoutComments(text)); !strings.Contains(text, "recovery_target") {
		return ""
	}
	var names []string
	for _, kind := range []string{"", "_lsn", "_name", "_time", "_timeline", "_xid"} {
		if value := Setting(text, "recovery_target"+kind); value != "" && (kind != "_timeline" || value != "latest") {
			names = append(names, "recovery_target"+kind)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("the node ignores %s in the server's files, and replays all of the cluster's WAL. To go back to a "+
		"point in time, stop all nodes, restore again into a new directory, and let a new cluster adopt that: see %s. "+
		"Otherwise remove the setting", strings.Join(names, ", "), PointInTime)
}
