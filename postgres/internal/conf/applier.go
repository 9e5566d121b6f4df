package conf

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
)

// The reasons for which one of the cluster's values is not in effect on a server.
const (
	AwaitsRestart = "pending restart"
	Overridden    = "overridden"
	RefusedHere   = "refused"

	// askUnused lists the settings whose new value needs a restart, and those of the cluster's that a later line
	// overrides. The third column says whether the node has given the setting on the command line.
	askUnused = `SELECT lower(name), '` + AwaitsRestart + `', source IN ('command line', 'override') FROM pg_settings
		WHERE pending_restart;
	SELECT DISTINCT lower(own.name), '` + Overridden + `', false FROM pg_file_settings own, pg_file_settings later
		WHERE own.sourcefile LIKE '%/` + File + `' AND later.sourcefile <> own.sourcefile
		AND lower(later.name) = lower(own.name) AND later.seqno > own.seqno AND later.setting <> own.setting;
	SELECT name, '` + readOnly + `', false FROM (SELECT name, setting FROM pg_file_settings
		WHERE lower(name) = 'default_transaction_read_only' ORDER BY seqno DESC LIMIT 1) last
		WHERE setting ~* '^` + IsTrue + `'`

	// readOnly marks the row of askUnused for a server whose clients cannot write. The node's own sessions override that.
	readOnly = "read-only"
	// syncSlots exists from PostgreSQL 17 on.
	syncSlots = "sync_replication_slots"
	// IsTrue matches the beginning of each way to write true in a setting.
	IsTrue = "(on|t|y|1)"
)

// Applier keeps the cluster's values in the files of a running server, and finds out which are not in effect.
type Applier struct {
	Role       *role.State
	Server     *process.Server
	Configurer *Configurer
	Chores     *session.Session
	Wake       role.Bell
	Report     role.Shared[Report] // of the last round

	// Owned by Run:
	unused [][]string
	rules  []string // see failover.SettingsState.OwnRules
	basis  string   // of both
	syncs  bool     // syncSlots is on
}

// Report says which of the cluster's values are in effect.
type Report struct {
	State    *failover.SettingsState // nil: the cluster has not said yet
	Warnings codes.List
}

// Run makes rounds until the node closes. Those without a reason repair the files, and notice changes by hand.
func (a *Applier) Run() {
	for ctx := a.Role.Life; ctx.Err() == nil; {
		pause := 3 * pace.PollSlow
		if !a.apply(ctx) {
			pause = pace.Poll
		}
		_ = a.Wake.Wait(ctx, pace.Next(a.Server.Node, pause))
	}
}

// apply makes one round. It reports whether that has found the server at rest.
func (a *Applier) apply(ctx context.Context) (settled bool) {
	s, c, now := a.Server, a.Configurer, a.Role.Look()
	p := s.Current()
	if !p.Ready() || now.Primacy != nil && now.Phase != role.Serving {
		return false
	}
	trouble := s.Save(startedFile, p.Launch.Values)
	c.choose(ctx, len(now.Quorum.Nodes))
	state, changed, err := a.write(ctx, p)
	if changed {
		s.Signal(syscall.SIGHUP)
	}
	if trouble = errors.Join(trouble, err); changed && trouble == nil || state == nil {
		return false // the server has to read the files first
	}
	c.recheck(ctx, p, len(now.Quorum.Nodes))
	warnings, err := a.describe(ctx, p.Launch, state)
	if err != nil {
		return true // the review reports a server that answers no query
	}
	if trouble != nil {
		warnings.Add(codes.PostgresFilesUnwritable, "cannot write the cluster's settings: "+trouble.Error())
	}
	if state.Values == nil {
		state = nil
	}
	a.Report.Set(Report{state, warnings})
	return true
}

// write writes the files of a server unless it has ended. In the state, the reasons are those of refusals.
func (a *Applier) write(ctx context.Context, p *process.Postmaster) (*failover.SettingsState, bool, error) {
	if a.Role.Lock(ctx) != nil {
		return nil, false, nil
	}
	defer a.Role.Unlock()
	if a.Server.Current() != p {
		return nil, false, nil
	}
	values, state := a.Configurer.usable()
	changed, err := a.Configurer.write(values, a.Role.Look().Primacy == nil)
	return state, changed, err
}

// askUnused returns the rows of that query. They are costly, and change only with the files or a reload.
func (a *Applier) askUnused(ctx context.Context) ([][]string, error) {
	loaded, err := a.Chores.Poll(ctx, pace.Patience, "SELECT pg_conf_load_time(), current_setting('"+syncSlots+"', true)")
	if err != nil {
		return nil, err
	}
	a.syncs = loaded[0][1] == "on"
	text, _ := ReadSettings(a.Server.Data(), func(string) {}) // as far as it can be read
	rules, _ := os.ReadFile(a.Server.DataPath(RulesFile))     // likewise
	if basis := loaded[0][0] + text + string(rules); basis != a.basis {
		if a.unused, err = a.Chores.Query(ctx, pace.Patience, askUnused); err != nil {
			a.basis = ""
			return nil, err
		}
		rows, err := a.Chores.Query(ctx, pace.Patience, askRules)
		if a.basis, a.rules = basis, ownRules(rows, parse("", string(rules))); err != nil && pgwire.Code(err) == "" {
			a.basis = ""
		}
	}
	return a.unused, nil
}

// describe completes a state, and returns the warnings about it.
func (a *Applier) describe(ctx context.Context, l process.Launch,
	state *failover.SettingsState) (warnings codes.List, _ error) {
	rows, err := a.askUnused(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(state.Unused)) {
		warnings.Addf(codes.PostgresSettingRefused, "this server does not use the cluster's %s: %s. Set another value, or "+
			"unset it", name, state.Unused[name])
		state.Unused[name] = RefusedHere
	}
	state.OwnRules = a.rules
	if slices.ContainsFunc(rows, func(row []string) bool { return row[1] == readOnly }) {
		warnings.Add(codes.PostgresReadOnly, readOnlyWarning(state.Values))
	}
	changed, names := Values(l.Values).Differing(Read(a.Server.Data())), map[string][]string{}
	for _, row := range rows {
		name, why := row[0], row[1]
		_, wanted := state.Values[name]
		if why == Overridden && wanted || why == AwaitsRestart && (row[2] == "f" || slices.Contains(changed, name)) {
			state.Unused[name], names[why] = why, append(names[why], name)
		}
	}
	// PostgreSQL takes it at a reload, but then needs a slot that the node names at the start.
	if a.syncs && !l.SyncsSlots() {
		state.Unused[syncSlots], names[AwaitsRestart] = AwaitsRestart, append(names[AwaitsRestart], syncSlots)
	}
	for _, name := range l.Raised() { // the review explains it
		if _, wanted := state.Values[name]; wanted || slices.Contains(changed, name) {
			state.Unused[name] = AwaitsRestart
		}
	}
	if failure := a.Configurer.FellBack.Look(); failure != nil {
		for _, name := range names[AwaitsRestart] {
			state.Unused[name] = RefusedHere
		}
		warnings.Add(codes.PostgresSettingRefused, failure.Error())
		return warnings, nil
	}
	if list := names[Overridden]; list != nil {
		warnings.Addf(codes.PostgresSettingOverridden,
			"this server overrides the cluster's %s: run ALTER SYSTEM RESET on it, "+
				"or remove the line after the last include in %s", strings.Join(list, ", "), MainFile)
	}
	if list := names[AwaitsRestart]; list != nil {
		warnings.Addf(codes.PostgresRestartPending, "the new value of %s awaits a restart of PostgreSQL",
			strings.Join(list, ", "))
	}
	return warnings, nil
}

// readOnlyWarning names the way to end default_transaction_read_only in the files of a server.
func readOnlyWarning(cluster Values) string {
	const name = "default_transaction_read_only"
	cure := "remove " + name + " from the server's files or with ALTER SYSTEM RESET, and reload"
	if _, set := cluster[name]; set {
		cure = "run `aiondb-ha postgres unset " + name + "`"
	}
	return "transactions are read-only by default, so clients cannot write: unless you want that, " + cure
}
