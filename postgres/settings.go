package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// The reasons for which one of the cluster's values is not in effect on a server.
const (
	awaitsRestart = "pending restart"
	overridden    = "overridden"
	refusedHere   = "refused"

	// askUnused lists the settings whose new value needs a restart, and those of the cluster's that a later line
	// overrides. The third column says whether the node has given the setting on the command line.
	askUnused = `SELECT lower(name), '` + awaitsRestart + `', source IN ('command line', 'override') FROM pg_settings
		WHERE pending_restart;
	SELECT DISTINCT lower(own.name), '` + overridden + `', false FROM pg_file_settings own, pg_file_settings later
		WHERE own.sourcefile LIKE '%/` + conf.File + `' AND later.sourcefile <> own.sourcefile
		AND lower(later.name) = lower(own.name) AND later.seqno > own.seqno AND later.setting <> own.setting`
)

// CheckSetting implements failover.Configurable.
func (db *DB) CheckSetting(ctx context.Context, all map[string]string, name string, value *string) error {
	if db.store.look().state != hasData {
		return errors.New("this node has no database yet on which it could try the value: ask another node")
	}
	return db.server.configurer.check(ctx, all, name, value, len(db.look().quorum.Nodes))
}

// UseSettings implements failover.Configurable.
func (db *DB) UseSettings(all map[string]string) {
	db.server.configurer.want(all)
	db.applier.poke()
}

// applier keeps the cluster's values in the files of a running server, and finds out which are not in effect.
type applier struct {
	db   *DB
	wake chan struct{}

	// Owned by run:
	unused [][]string
	basis  string // of unused

	mu       sync.Mutex
	state    *failover.SettingsState
	warnings []string
}

// applyEvery is the time between two rounds without a reason. They repair the files, and notice changes by hand.
const applyEvery = 3 * time.Second

func (a *applier) poke() {
	select {
	case a.wake <- struct{}{}:
	default: // it will look anyway
	}
}

func (a *applier) run() {
	for ctx := a.db.ctx; ctx.Err() == nil; {
		pause := applyEvery
		if !a.apply(ctx) {
			pause = sampleEvery
		}
		select {
		case <-a.wake:
		case <-time.After(a.db.next(pause)):
		case <-ctx.Done():
		}
	}
}

// apply makes one round. It reports whether that has found the server at rest.
func (a *applier) apply(ctx context.Context) (settled bool) {
	s, c, now := a.db.server, a.db.server.configurer, a.db.look()
	p := s.postmaster.Current()
	if s.postmaster.Status(p) != "ready" || now.primacy != nil && now.phase != serving {
		return false
	}
	trouble := s.save(startedFile, p.Launch.values)
	c.choose(ctx, len(now.quorum.Nodes))
	state, changed, err := a.write(ctx, p)
	if changed {
		s.postmaster.Signal(syscall.SIGHUP)
	}
	if trouble = errors.Join(trouble, err); changed && trouble == nil || state == nil {
		return false // the server has to read the files first
	}
	warnings, err := a.describe(ctx, p.Launch, state)
	if err != nil {
		return true // the review reports a server that answers no query
	}
	if trouble != nil {
		warnings = append(warnings, "cannot write the cluster's settings: "+trouble.Error())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.state, a.warnings = state, warnings
	return true
}

// write writes the files of a server unless it has ended. In the state, the reasons are those of refusals.
func (a *applier) write(ctx context.Context, p *process.Postmaster[launch]) (*failover.SettingsState, bool, error) {
	if a.db.lock(ctx) != nil {
		return nil, false, nil
	}
	defer a.db.unlock()
	if a.db.server.postmaster.Current() != p {
		return nil, false, nil
	}
	c := a.db.server.configurer
	c.mu.Lock()
	state := &failover.SettingsState{Values: c.tried}
	c.mu.Unlock()
	values, left := c.usable()
	state.Unused = left
	changed, err := c.write(values, a.db.look().primacy == nil)
	return state, changed, err
}

// askUnused returns the rows of that query. They are costly, and change only with the files or a reload.
func (a *applier) askUnused(ctx context.Context) ([][]string, error) {
	loaded, err := a.db.chores.query(ctx, reviewPatience, "SELECT pg_conf_load_time()")
	if err != nil {
		return nil, err
	}
	text, _ := conf.ReadSettings(a.db.server.path(dataDir), func(string) {}) // as far as it can be read
	if basis := loaded[0][0] + text; basis != a.basis {
		if a.unused, err = a.db.chores.query(ctx, reviewPatience, askUnused); err != nil {
			a.basis = ""
			return nil, err
		}
		a.basis = basis
	}
	return a.unused, nil
}

// describe completes a state, and returns the warnings about it.
func (a *applier) describe(ctx context.Context, l launch, state *failover.SettingsState) (warnings []string, _ error) {
	rows, err := a.askUnused(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(state.Unused)) {
		warnings = append(warnings, fmt.Sprintf("this server does not use the cluster's %s: %s. Set another value, or "+
			"unset it", name, state.Unused[name]))
		state.Unused[name] = refusedHere
	}
	changed, names := l.values.Differing(conf.Read(a.db.server.path(dataDir))), map[string][]string{}
	for _, row := range rows {
		name, why := row[0], row[1]
		_, wanted := state.Values[name]
		if why == overridden && wanted || why == awaitsRestart && (row[2] == "f" || slices.Contains(changed, name)) {
			state.Unused[name], names[why] = why, append(names[why], name)
		}
	}
	for _, limit := range l.raised() { // the review explains it
		if _, wanted := state.Values[limit.name]; wanted || slices.Contains(changed, limit.name) {
			state.Unused[limit.name] = awaitsRestart
		}
	}
	if failure := a.db.server.configurer.fellBack(); failure != nil {
		for _, name := range names[awaitsRestart] {
			state.Unused[name] = refusedHere
		}
		return append(warnings, failure.Error()), nil
	}
	if list := names[overridden]; list != nil {
		warnings = append(warnings, fmt.Sprintf("this server overrides the cluster's %s: run ALTER SYSTEM RESET on it, "+
			"or remove the line after the last include in %s", strings.Join(list, ", "), conf.MainFile))
	}
	if list := names[awaitsRestart]; list != nil {
		warnings = append(warnings, fmt.Sprintf("the new value of %s awaits a restart of PostgreSQL", strings.Join(list,
			", ")))
	}
	return warnings, nil
}

// look returns the result of the last round.
func (a *applier) look() (*failover.SettingsState, []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.state == nil || a.state.Values == nil {
		return nil, a.warnings
	}
	return a.state, a.warnings
}
