package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// startedFile has the cluster's values with which the server has last started and become ready.
	startedFile = "started-with"
	// trialDir is where values are tried. Each trial removes it, so its name is none that an operator would choose.
	trialDir = ownPrefix + "trial"
	// trialTimeout limits the trial of one set of values, and retrialAfter is when refused values are tried again.
	trialTimeout, retrialAfter = 10 * time.Second, 30 * time.Second
)

// replicaTimers make a replica find its next primary fast. They apply to subscriptions too, so a primary has its own.
var replicaTimers = conf.Values{"wal_retrieve_retry_interval": "10ms", "wal_receiver_timeout": "5s"}

// configurer decides which of the cluster's values this server gets, and writes them into its files. It leaves out
// values that fail a trial on this machine, or with which the server has failed to start. It is safe for concurrent
// use.
type configurer struct {
	server *server
	trying sync.Mutex // held during trials

	mu      sync.Mutex
	wanted  conf.Values // nil: the cluster has not said yet
	tried   conf.Values // what wanted was at the last trials
	triedAt time.Time
	passed  conf.Values       // the part of tried that this server can use; nil: what its files have
	refused map[string]string // the rest, with the reasons
	failure error             // of a start with the cluster's values; nil: none
}

// want takes the values that the cluster has committed.
func (c *configurer) want(values conf.Values) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.wanted != nil && !maps.Equal(c.wanted, values) { // the operator may have corrected the cause
		c.failure = nil
	}
	c.wanted = conf.Values{}.With(values, slices.Collect(maps.Keys(values))...)
}

// try returns why the server would not work with values. nodes is the number of nodes with data.
func (c *configurer) try(ctx context.Context, values conf.Values, nodes int) error {
	if len(values) > conf.MaxValues {
		return fmt.Errorf("the cluster has at most %d settings and rules: unset one first", conf.MaxValues)
	}
	for name, value := range values {
		if err := conf.Validate(name, value); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	s := c.server
	return conf.Trial{Programs: s.programs, Data: s.path(dataDir), Dir: s.path(trialDir),
		Args: func(dir string) []string { return append(ownFiles(dir), options(noRecoveryTarget)...) },
		// A copy takes two senders and a slot. The node has two sessions, and other nodes ask through a third.
		Least: map[string]int{"max_wal_senders": nodes + 2, "max_replication_slots": nodes + 1,
			"superuser_reserved_connections": 3, "max_connections": 10}}.Run(ctx, values)
}

// check returns why a change must not be committed. A nil value removes the name.
func (c *configurer) check(ctx context.Context, all conf.Values, name string, value *string, nodes int) error {
	c.trying.Lock()
	defer c.trying.Unlock()
	c.mu.Lock()
	for refused := range c.refused { // one such value must not block all other changes
		all = all.With(nil, refused)
	}
	c.mu.Unlock()
	changed := all.With(nil, name)
	if value != nil {
		changed[name] = *value
	} else if len(changed) == len(all) {
		return nil
	}
	err := c.try(ctx, changed, nodes)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if own := c.try(ctx, conf.Read(c.server.path(dataDir)), nodes); own != nil && own.Error() == err.Error() {
		return fmt.Errorf("node %s cannot try any change, because its own server would not start. Repair that, or name "+
			"another node with --api. %w", c.server.cfg.NodeID, own)
	}
	return err
}

// checkOwn returns why the server would not start with the files that it has now.
func (c *configurer) checkOwn(ctx context.Context, nodes int) error {
	c.trying.Lock()
	defer c.trying.Unlock()
	return c.try(ctx, conf.Read(c.server.path(dataDir)), nodes)
}

// choose tries the values that the cluster wants, unless that has been done lately.
func (c *configurer) choose(ctx context.Context, nodes int) {
	due := func() (conf.Values, bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.wanted, c.wanted != nil && (c.tried == nil || !maps.Equal(c.wanted, c.tried) ||
			len(c.refused) > 0 && time.Since(c.triedAt) > retrialAfter)
	}
	if _, is := due(); !is { // so a start does not wait for the check of a change
		return
	}
	c.trying.Lock()
	defer c.trying.Unlock()
	wanted, is := due()
	if !is {
		return
	}
	passed, refused := sortOut(conf.Read(c.server.path(dataDir)), wanted,
		func(values conf.Values) error { return c.try(ctx, values, nodes) })
	if ctx.Err() == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.tried, c.triedAt, c.passed, c.refused = wanted, time.Now(), passed, refused
	}
}

// sortOut returns the values that a server has, with as many changes towards wanted as pass try. It returns the other
// changes with their reasons.
func sortOut(has, wanted conf.Values, try func(conf.Values) error) (conf.Values, map[string]string) {
	if maps.Equal(has, wanted) || try(wanted) == nil {
		return wanted, nil
	}
	refused := map[string]string{}
	for more := true; more; { // one change may need another
		more = false
		for _, name := range has.Differing(wanted) {
			if err := try(has.With(wanted, name)); err != nil {
				refused[name] = err.Error()
			} else {
				has, more = has.With(wanted, name), true
				delete(refused, name)
			}
		}
	}
	return has, refused
}

// usable returns the values for the files of a running server, and why others are left out.
func (c *configurer) usable() (conf.Values, map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	values, left := c.passed, map[string]string{}
	if maps.Copy(left, c.refused); values == nil {
		values = conf.Read(c.server.path(dataDir))
	}
	return values, left
}

// forStart returns the values for the next start. After a start has failed, the settings are those of the last good
// one. The applier reloads the new ones afterwards, so only those that need a restart are lost.
func (c *configurer) forStart() conf.Values {
	values, _ := c.usable()
	if c.fellBack() == nil {
		return values
	}
	started := c.started()
	return values.With(started, slices.DeleteFunc(values.Differing(started), conf.IsRule)...)
}

func (c *configurer) started() (values conf.Values) {
	_ = c.server.load(startedFile, &values) // without that file, a start falls back to none of the cluster's values
	return values
}

// noteExit makes the next start use the values of the last good one, if a server with others has refused to start. If
// that fails too, the values were not the cause.
func (c *configurer) noteExit(l launch, err error) {
	const refusedToStart = 1
	if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != refusedToStart {
		return
	}
	c.server.forgetShown()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failure = nil
	if names := slices.DeleteFunc(l.values.Differing(c.started()), conf.IsRule); len(names) > 0 {
		c.failure = fmt.Errorf("PostgreSQL does not start with one of the cluster's values for %s, so it starts with its "+
			"earlier ones: %s", strings.Join(names, ", "), process.LastComplaint(c.server.path(logFile)))
	}
}

// fellBack returns an error if the server starts with the values of an earlier start.
func (c *configurer) fellBack() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failure
}

// trustAgain gives values with which the server has failed to start another chance.
func (c *configurer) trustAgain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failure = nil
}

// write writes values into the files, and reports whether any has changed. Nobody may move the data meanwhile.
func (c *configurer) write(values conf.Values, replica bool) (changed bool, err error) {
	s, timers := c.server, conf.Values{}
	if replica {
		timers = replicaTimers
	}
	s.access.Lock()
	defer s.access.Unlock()
	for name, edit := range map[string]func(string) string{
		conf.File:      func(string) string { return values.Text(timers) },
		conf.MainFile:  conf.WithInclude,
		conf.RulesFile: func(text string) string { return values.WithRules(text, accessRules) },
	} {
		if name != conf.File && !files.Exists(s.dataPath(name)) { // PostgreSQL says that it is missing
			continue
		}
		edited, failed := s.editFile(name, edit)
		changed, err = changed || edited && failed == nil, errors.Join(err, failed)
	}
	return changed, err
}
