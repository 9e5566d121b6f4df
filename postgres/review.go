package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// reviewEvery is the time between two searches for what needs attention.
	reviewEvery = time.Second
	// reviewPatience limits each of their queries, which may have to wait for a checkpoint.
	reviewPatience = 5 * time.Second
	// checkEvery is the number of reviews from one run of the checks to the next.
	checkEvery = 3
	// compareEvery is the number of reviews from one comparison with the primary's settings to the next.
	compareEvery = 5 * checkEvery
)

// checks has a query for each warning. Its first column fills the warning, unless there is no row.
var checks = []struct{ query, warning string }{
	{`SELECT name FROM unnest('{fsync,full_page_writes}'::text[]) name WHERE current_setting(name) = 'off'`,
		"a crash of this machine can lose or damage data: turn on %s"},
	{`SELECT 'aiondb-ha postgres install-guard' WHERE current_setting('aiondb_guard.lease_file', true) <> ''
		AND ` + askConfirmed + ` IS NULL`,
		"aiondb_guard is of an earlier release, with which a former primary shows commits that are lost: run `%s`, and " +
			"restart this node"},
	{`SELECT subname FROM pg_subscription WHERE NOT pg_is_in_recovery() AND subenabled
		AND lower(subsynccommit) NOT IN ('on', 'true', 'yes', '1', 'remote_apply')`,
		"rows of the subscription %s do not wait for the quorum, and a failover can lose them: " +
			"run ALTER SUBSCRIPTION with SET (synchronous_commit = on)"},
	{`SELECT current_setting('recovery_min_apply_delay') WHERE current_setting('recovery_min_apply_delay') <> '0'`,
		delayWarning},
	{`SELECT 'paused' WHERE CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END`,
		"the replay of WAL is %s, which makes a failover slow"},
	{`SELECT 'hot_standby_feedback' WHERE current_setting('sync_replication_slots', true) = 'on'
		AND current_setting('hot_standby_feedback') = 'off'`,
		"PostgreSQL copies no logical slots to this server while it is a replica: turn on %s"},
	{`SELECT last_failed_wal FROM pg_stat_archiver WHERE NOT pg_is_in_recovery()
		AND last_failed_time > greatest(last_archived_time, pg_postmaster_start_time())`,
		"archiving fails for the WAL file %s: see the log of PostgreSQL"},
	{`SELECT left(name, -6) FROM pg_ls_archive_statusdir(), pg_stat_archiver WHERE NOT pg_is_in_recovery()
		AND current_setting('archive_mode') <> 'off' AND name LIKE '%.ready'
		AND greatest(modification, last_archived_time, last_failed_time) < now() - interval '70 s' ORDER BY 1 LIMIT 1`,
		"the WAL file %s has waited for the archive for over a minute: see whether archive_command hangs"},
	{`SELECT current_setting('max_connections') FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'
		HAVING count(*) >= current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int`,
		"PostgreSQL refuses new clients: they use all of max_connections = %s"},
}

const delayWarning = "the replay of WAL is delayed by %s: the node ends that delay if a failover needs it"

// review looks after the log and the slots, and collects the warnings.
func (m *monitor) review(ctx context.Context) {
	s, now, p := m.db.server, m.db.look(), m.db.server.postmaster.Current()
	var warnings []string
	if err := process.RotateLog(s.path(logFile), process.MaxLogBytes); err != nil {
		warnings = append(warnings, "cannot rotate the log of PostgreSQL: "+err.Error())
	}
	if err := m.db.repairRelay(); err != nil {
		warnings = append(warnings, "cannot write the files that lead the WAL receiver to its node: "+err.Error())
	}
	m.db.endWaitingCommits(ctx, now)
	if now.primacy == nil {
		m.db.relay.EndLastingStrays()
	}
	if s.postmaster.Status(p) == "ready" {
		if now.primacy != nil && now.phase != serving {
			return
		}
		m.reviews++
		checking, end := m.reviews%checkEvery == 1, m.db.store.wal.Known()
		if !checking && end == m.reviewed { // the slots follow the WAL
			return
		}
		aboutSlots, slotErr := m.tendSlots(ctx, now, p.Launch)
		if m.reviewed = end; !checking {
			return
		}
		found, err := m.check(ctx, now, p.Launch)
		if err = cmp.Or(err, slotErr); errors.Is(err, context.DeadlineExceeded) {
			return // a checkpoint takes its time
		}
		if (pgwire.Code(err) != "" || pgwire.Unauthorized(err)) && s.postmaster.Status(p) == "ready" {
			found = append(found, "PostgreSQL refuses a query of its node: "+err.Error())
		}
		warnings = slices.Concat(warnings, found, aboutSlots)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.warnings = warnings
}

func (m *monitor) check(ctx context.Context, now standing, l launch) (warnings []string, _ error) {
	for _, c := range checks {
		rows, err := m.db.chores.query(ctx, reviewPatience, c.query)
		if err != nil {
			return warnings, err
		}
		if c.warning == delayWarning {
			m.delayed.Store(len(rows) > 0)
		}
		if len(rows) > 0 {
			warnings = append(warnings, fmt.Sprintf(c.warning, strings.Join(slices.Concat(rows...), ", ")))
		}
	}
	for _, p := range l.raised() {
		warnings = append(warnings, fmt.Sprintf("%s is %s instead of %s, because a primary had that much: when all "+
			"nodes have the same value, restart them once more", p.name, p.value, l.configured[p.name]))
	}
	if lacking := m.tendCopies(now.target, l); len(lacking) > 0 {
		warnings = append(warnings, fmt.Sprintf("a failover would lose the logical slot %s: PostgreSQL has not copied it "+
			"to this server yet; if that lasts, let its consumer read on", strings.Join(lacking, ", ")))
	}
	if !now.target.named() || !m.db.server.cfg.TrustListener {
		m.differences = nil
	} else if m.reviews%compareEvery == 1+checkEvery || len(m.differences) > 0 {
		m.differences = m.compare(now.target)
	}
	if len(m.differences) > 0 {
		warnings = append(warnings, "settings differ from those of the primary: "+strings.Join(m.differences, ", ")+
			"; a failover would change them, so configure the same on all nodes, or use `aiondb-ha postgres set`")
	}
	return warnings, nil
}
