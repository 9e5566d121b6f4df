package health

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// checkEvery is the number of reviews from one run of the checks to the next.
	checkEvery = 3
	// compareEvery is the number of reviews from one comparison with the primary's settings to the next.
	compareEvery = 5 * checkEvery
)

// checks has a query for each warning. Its first column fills the warning, unless there is no row.
var checks = []struct{ query, code, warning string }{
	{`SELECT name FROM unnest('{fsync,full_page_writes}'::text[]) name WHERE current_setting(name) = 'off'`,
		codes.PostgresNotDurable, "a crash of this machine can lose or damage data: turn on %s"},
	{`SELECT 'aiondb-ha postgres install-guard' WHERE current_setting('aiondb_guard.lease_file', true) <> ''
		AND ` + session.AskConfirmed + ` IS NULL`,
		codes.PostgresGuardOutdated,
		"aiondb_guard is of an earlier release, with which a former primary shows commits that are lost: run `%s`, and " +
			"restart this node"},
	{`SELECT CASE WHEN setdatabase = 0 THEN 'ROLE ALL' ELSE format('DATABASE %I', datname) END
		FROM pg_db_role_setting LEFT JOIN pg_database ON oid = setdatabase, unnest(setconfig) s
		WHERE setrole = 0 AND s ~* '^default_transaction_read_only=` + conf.IsTrue + `'
		AND (setdatabase = 0 OR datallowconn AND NOT datistemplate) ORDER BY setdatabase LIMIT 1`,
		codes.PostgresReadOnly,
		"transactions are read-only by default, so clients cannot write: unless you want that, run " +
			"ALTER %s RESET default_transaction_read_only"},
	{`SELECT subname FROM pg_subscription WHERE NOT pg_is_in_recovery() AND subenabled
		AND lower(subsynccommit) NOT IN ('on', 'true', 'yes', '1', 'remote_apply')`,
		codes.PostgresSubscriptionAsync,
		"rows of the subscription %s do not wait for the quorum, and a failover can lose them: " +
			"run ALTER SUBSCRIPTION with SET (synchronous_commit = on)"},
	{`SELECT current_setting('recovery_min_apply_delay') WHERE current_setting('recovery_min_apply_delay') <> '0'`,
		codes.PostgresReplayDelayed, "the replay of WAL is delayed by %s: the node ends that delay if a failover needs it"},
	{`SELECT 'paused' WHERE CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END`,
		codes.PostgresReplayPaused, "the replay of WAL is %s, which makes a failover slow"},
	{`SELECT 'hot_standby_feedback' WHERE current_setting('sync_replication_slots', true) = 'on'
		AND current_setting('hot_standby_feedback') = 'off'`,
		codes.PostgresSlotUnprotected,
		"PostgreSQL copies no logical slots to this server while it is a replica: turn on %s"},
	{`SELECT current_setting('max_connections') FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'
		HAVING count(*) >= current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int`,
		codes.PostgresConnectionsFull, "PostgreSQL refuses new clients: they use all of max_connections = %s"},
}

// Reviewer does the chores of a running server, and finds what needs attention.
type Reviewer struct {
	Role          *role.State
	Server        *process.Server
	WAL           *wal.Tracker
	RepairRelay   func() error
	Peers         *session.Peers
	Quick, Chores *session.Session
	TendSlots     func(context.Context, role.Standing, process.Launch) (warnings codes.List, _ error)

	Warnings role.Shared[codes.List]
	Delayed  atomic.Bool // recovery_min_apply_delay is set

	// Owned by Review:
	reviews     int
	reviewed    protocol.LSN // the end of the WAL when the slots were last tended
	differences []string
	blockedAt   string // where the replay waited for a query at the last check
	rival       string // see conf.DebianRival
	ignored     string // see conf.IgnoredTarget
	certificate servedCertificate
}

// Review looks after the log and the slots, and collects the warnings.
func (r *Reviewer) Review(ctx context.Context) {
	s, now, p := r.Server, r.Role.Look(), r.Server.Current()
	var warnings codes.List
	if err := process.RotateLog(s.Path(process.LogFile), process.MaxLogBytes); err != nil {
		warnings.Add(codes.PostgresFilesUnwritable, "cannot rotate the log of PostgreSQL: "+err.Error())
	}
	if err := r.RepairRelay(); err != nil {
		warnings.Add(codes.PostgresFilesUnwritable,
			"cannot write the files that lead the WAL receiver to its node: "+err.Error())
	}
	r.endWaitingCommits(ctx, now)
	if p.Ready() {
		if now.Primacy != nil && now.Phase != role.Serving {
			return
		}
		r.reviews++
		checking, end := r.reviews%checkEvery == 1, r.WAL.Known()
		if !checking && end == r.reviewed { // the slots follow the WAL
			return
		}
		aboutSlots, slotErr := r.TendSlots(ctx, now, p.Launch)
		if r.reviewed = end; !checking {
			return
		}
		found, err := r.check(ctx, now, p.Launch)
		if err = cmp.Or(err, slotErr); errors.Is(err, context.DeadlineExceeded) {
			return // a checkpoint takes its time
		}
		if (pgwire.Code(err) != "" || pgwire.Unauthorized(err)) && p.Ready() {
			found.Add(codes.PostgresQueryRefused, "PostgreSQL refuses a query of its node: "+err.Error())
		}
		warnings = slices.Concat(warnings, found, aboutSlots)
	} else if p != nil { // it answers no query yet
		text, _ := conf.ReadSettings(s.Data(), func(string) {}) // the start has reported an error
		r.Delayed.Store(!p.Launch.Undelayed &&
			strings.ContainsAny(conf.Setting(text, "recovery_min_apply_delay"), "123456789"))
	}
	if !p.Ready() || r.reviews%compareEvery == 1 || r.ignored != "" {
		r.ignored = conf.IgnoredTarget(s.Data())
	}
	warnings.Add(codes.PostgresRecoveryTargetIgnored, r.ignored)
	r.Warnings.Set(warnings)
}

// replayBlocked reports whether the replay has waited for a query at the same position since the last check.
func (r *Reviewer) replayBlocked(ctx context.Context) bool {
	const ask = `SELECT pg_last_wal_replay_lsn() FROM pg_stat_get_activity(NULL)
		WHERE backend_type = 'startup' AND (` + ReplayWaits + `)`
	before := r.blockedAt
	rows, _ := r.Chores.Poll(ctx, pace.Patience, ask) // the next query reports an error
	r.blockedAt = strings.Join(slices.Concat(rows...), "")
	return before != "" && before == r.blockedAt
}

func (r *Reviewer) check(ctx context.Context, now role.Standing, l process.Launch) (warnings codes.List, _ error) {
	for _, c := range checks {
		rows, err := r.Chores.Poll(ctx, pace.Patience, c.query)
		if err != nil {
			return warnings, err
		}
		if c.code == codes.PostgresReplayDelayed {
			r.Delayed.Store(len(rows) > 0)
		}
		if len(rows) > 0 {
			warnings.Addf(c.code, c.warning, strings.Join(slices.Concat(rows...), ", "))
		}
	}
	if now.Primacy == nil && r.replayBlocked(ctx) {
		warnings.Add(codes.PostgresReplayBlocked, "the replay of WAL waits for a query, so reads get old data or wait")
	}
	outgrown, err := r.Outgrown(ctx, now.DataNodes(r.Server.Node))
	if warnings = append(warnings, outgrown...); err != nil {
		return warnings, err
	}
	for _, name := range l.Raised() {
		warnings.Addf(codes.PostgresLimitRaised, "%s is %d instead of %s, because a primary had that much: when all "+
			"nodes have the same value, restart them once more", name, l.Limits[name], l.Configured[name])
	}
	if r.reviews%compareEvery == 1 || r.rival != "" {
		r.rival = conf.DebianRival("/", r.Server.Port, r.Server.Data())
	}
	warnings.Add(codes.PostgresDebianConflict, r.rival)
	flaw, err := r.certificate.warning(ctx, r.Chores, r.Server.Current())
	if err != nil {
		return warnings, err
	}
	warnings.Add(codes.PostgresCertificateUnusable, flaw)
	if !now.Target.Named() || !r.Peers.Trusted {
		r.differences = nil
	} else if r.reviews%compareEvery == 1+checkEvery || len(r.differences) > 0 {
		r.differences = r.Compare(now.Target)
	}
	settings := slices.DeleteFunc(slices.Clone(r.differences), func(name string) bool { return name == guardItem })
	if len(settings) < len(r.differences) {
		warnings.Add(codes.PostgresGuardDiffers,
			"only one of this server and the primary has aiondb_guard, so a failover changes "+
				"what clients can rely on: install it on all machines, and restart the nodes that lack it")
	}
	if len(settings) > 0 {
		warnings.Add(codes.PostgresSettingsDiffer,
			"settings differ from those of the primary: "+strings.Join(settings, ", ")+
				"; a failover would change them, so correct the primary or this server, or use `aiondb-ha postgres set`")
	}
	return warnings, nil
}

// Outgrown warns of the settings that are too low for a number of nodes with data, as after nodes were added.
func (r *Reviewer) Outgrown(ctx context.Context, nodes int) (warnings codes.List, _ error) {
	least := conf.LeastFor(nodes)
	rows, err := r.Chores.Poll(ctx, pace.Patience, "SELECT name, current_setting(name) FROM unnest('{"+
		strings.Join(slices.Sorted(maps.Keys(least)), ",")+"}'::text[]) name")
	for _, row := range rows {
		if name, has := row[0], process.Number(row[1]); has < least[name] {
			warnings.Addf(codes.PostgresLimitTooLow,
				"%s is %d, which is too low for %d nodes with data, so a stream or a copy "+
					"can fail: run `aiondb-ha postgres set %[1]s=%[4]d`, and restart the servers", name, has, nodes, least[name])
		}
	}
	return warnings, err
}

// guardItem is the name in ownConfiguration that only a server with the guard has.
const guardItem = "aiondb_guard"

// ownConfiguration lists what a failover would change for clients, as names and values:
//
//   - the settings in the files, whether they are in effect yet or not, unless the node overrides them;
//   - the limits in effect, which a node may have raised, and checksums, which are no setting;
//   - the rules of pg_hba.conf and pg_ident.conf, without those that the nodes add for themselves.
const ownConfiguration = `SELECT DISTINCT ON (lower(name)) lower(name), setting FROM pg_file_settings
	WHERE (lower(name) NOT IN (SELECT lower(name) FROM pg_settings WHERE source IN ('command line', 'override'))
		OR lower(name) = 'shared_preload_libraries') AND lower(name) NOT IN ('wal_retrieve_retry_interval',
		'wal_receiver_timeout') ORDER BY lower(name), seqno DESC;
SELECT name, setting FROM pg_settings WHERE name IN ('max_connections', 'max_worker_processes', 'max_wal_senders',
	'max_prepared_transactions', 'max_locks_per_transaction', 'data_checksums');
SELECT '` + guardItem + `', 'on' WHERE current_setting('aiondb_guard.lease_file', true) <> '';
SELECT 'pg_hba.conf', ROW(type, database, user_name, address, netmask, auth_method, options)::text
	FROM pg_hba_file_rules WHERE options IS DISTINCT FROM '{map=aiondb_ha}' AND NOT (` + conf.IsLockout + `)
	ORDER BY line_number;
SELECT 'pg_ident.conf', ROW(map_name, sys_name, pg_username)::text FROM pg_ident_file_mappings
	WHERE map_name <> 'aiondb_ha' ORDER BY line_number`

// Compare returns the names of the settings and files that differ on the primary. If a server does not answer, there
// are none. Values may be secret.
func (r *Reviewer) Compare(t role.Target) []string {
	ctx, cancel := context.WithTimeout(t.Current, r.Server.Distances.To(t.Primary).Work())
	defer cancel()
	own, err := r.Chores.Query(ctx, pace.Patience, ownConfiguration)
	if err != nil {
		return nil
	}
	theirs, err := r.Peers.Ask(ctx, t.Peer(), ownConfiguration)
	if err != nil {
		return nil
	}
	values := map[string][2][]string{}
	for side, rows := range [2][][]string{own, theirs} {
		for _, row := range rows {
			if len(row) == 2 && row[0] != "" { // a line with a syntax error has no name
				both := values[row[0]]
				both[side] = append(both[side], row[1])
				values[row[0]] = both
			}
		}
	}
	maps.DeleteFunc(values, func(_ string, both [2][]string) bool { return slices.Equal(both[0], both[1]) })
	return slices.Sorted(maps.Keys(values))
}

// endWaitingCommits closes the sessions whose commits wait for a quorum when the guard would not answer them anyway.
func (r *Reviewer) endWaitingCommits(ctx context.Context, now role.Standing) {
	const end = "SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep'"
	if r.Server.InUse().Guard != "" && now.LeaseIsOver() {
		_, _ = r.Quick.Query(ctx, session.QuickPatience, end) // the next review tries again
	}
}
