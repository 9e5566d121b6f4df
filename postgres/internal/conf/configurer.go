package conf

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

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
)

const (
	// startedFile has the cluster's values with which the server has last started and become ready.
	startedFile = "started-with"
	// trialDir is where values are tried. Each trial removes it, so its name is none that an operator would choose.
	trialDir = process.OwnPrefix + "trial"
)

// replicaTimers make a replica find its next primary fast. They apply to subscriptions too, so a primary has its own.
var replicaTimers = Values{"wal_retrieve_retry_interval": "10ms", "wal_receiver_timeout": "5s"}

// Configurer decides which of the cluster's values this server gets, and writes them into its files. It leaves out
// values that fail a trial on this machine, or with which the server has failed to start. It is safe for concurrent
// use.
type Configurer struct {
	Home   *process.Home
	Access *Access
	// FellBack is why the server starts with the values of an earlier start, or nil. Clearing it gives the cluster's
	// values another chance.
	FellBack role.Shared[error]

	trying  sync.Mutex // held during trials
	showing sync.Mutex // see showOnce
	checked role.Shared[startCheck]

	mu      sync.Mutex
	wanted  Values // nil: the cluster has not said yet
	tried   Values // what wanted was at the last trials
	triedAt time.Time
	passed  Values            // the part of tried that this server can use; nil: what its files have
	refused map[string]string // the rest, with the reasons
}

// Want takes the values that the cluster has committed.
func (c *Configurer) Want(values Values) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.wanted != nil && !maps.Equal(c.wanted, values) { // the operator may have corrected the cause
		c.FellBack.Set(nil)
	}
	c.wanted = Values{}.With(values, slices.Collect(maps.Keys(values))...)
}

// try returns why the server would not work with values. nodes is the number of nodes with data.
func (c *Configurer) try(ctx context.Context, values Values, nodes int) error {
	return c.runTrial(ctx, Trial{}, values, nodes)
}

// runTrial completes t with what this node knows, and runs it on values.
func (c *Configurer) runTrial(ctx context.Context, t Trial, values Values, nodes int) error {
	if len(values) > MaxValues {
		return fmt.Errorf("the cluster has at most %d settings and rules: unset one first", MaxValues)
	}
	for name, value := range values {
		if err := Validate(name, value); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*pace.Patience)
	defer cancel()
	in, err := c.Home.Inspect() // as the next start will
	if err != nil {
		return err
	}
	// A value that the cluster has outgrown gets a warning. It must not block the other changes, such as its cure.
	least, has := LeastFor(nodes), Read(c.Home.Data())
	maps.DeleteFunc(least, func(name string, _ int) bool { return values[name] == has[name] })
	// The node has two sessions, and other nodes ask through a third.
	least["superuser_reserved_connections"], least["max_connections"] = 3, 10
	t.Programs, t.Data, t.Dir, t.Least = in, c.Home.Data(), c.Home.Path(trialDir), least
	return t.Run(ctx, values)
}

// LeastFor returns the lowest values of the settings that grow with the number of nodes with data. A copy takes two
// senders and a slot.
func LeastFor(nodes int) map[string]int {
	return map[string]int{"max_wal_senders": nodes + 2, "max_replication_slots": nodes + 1}
}

// Check returns why a change must not be committed. A nil value removes the name.
func (c *Configurer) Check(ctx context.Context, all Values, name string, value *string, nodes int) error {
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
	if own := c.try(ctx, Read(c.Home.Data()), nodes); own != nil && own.Error() == err.Error() {
		return fmt.Errorf("node %s cannot try any change, because its own server would not start. Repair that, or name "+
			"another node with --api. %w", c.Home.Node, own)
	}
	return err
}

// choose tries the values that the cluster wants, unless that has been done lately.
func (c *Configurer) choose(ctx context.Context, nodes int) {
	due := func() (Values, bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.wanted, c.wanted != nil && (c.tried == nil || !maps.Equal(c.wanted, c.tried) ||
			len(c.refused) > 0 && time.Since(c.triedAt) > pace.PatienceLong)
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
	passed, refused := sortOut(Read(c.Home.Data()), wanted,
		func(values Values) error { return Redact(c.try(ctx, values, nodes), c.Home.Data(), values) })
	if ctx.Err() == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.tried, c.triedAt, c.passed, c.refused = wanted, time.Now(), passed, refused
	}
}

// sortOut returns the values that a server has, with as many changes towards wanted as pass try. It returns the other
// changes with their reasons.
func sortOut(has, wanted Values, try func(Values) error) (Values, map[string]string) {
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

// usable returns the values for the files of a running server, and a state that says why others are left out.
func (c *Configurer) usable() (Values, *failover.SettingsState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	values, left := c.passed, map[string]string{}
	if maps.Copy(left, c.refused); values == nil {
		values = Read(c.Home.Data())
	}
	return values, &failover.SettingsState{Values: c.tried, Unused: left}
}

// forStart returns the values for the next start. After a start has failed, the settings are those of the last good
// one. The applier reloads the new ones afterwards, so only those that need a restart are lost.
func (c *Configurer) forStart() Values {
	values, _ := c.usable()
	if c.FellBack.Look() == nil {
		return values
	}
	started := c.started()
	return values.With(started, slices.DeleteFunc(values.Differing(started), IsRule)...)
}

func (c *Configurer) started() (values Values) {
	_ = c.Home.Load(startedFile, &values) // without that file, a start falls back to none of the cluster's values
	return values
}

// NoteExit makes the next start use the values of the last good one, if a server with others has refused to start. If
// that fails too, the values were not the cause.
func (c *Configurer) NoteExit(l process.Launch, err error) {
	const refusedToStart = 1
	if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != refusedToStart {
		return
	}
	// The next start asks PostgreSQL again, which then also finds a mistake in any other line.
	if err := files.Remove(c.Home.Path(ShownFile)); err != nil {
		c.Home.Log.Warn("cannot remove a file", "error", err)
	}
	var failure error
	if names := slices.DeleteFunc(Values(l.Values).Differing(c.started()), IsRule); len(names) > 0 {
		complaint := errors.New(process.LastComplaint(c.Home.Path(process.LogFile)))
		failure = fmt.Errorf("PostgreSQL does not start with one of the cluster's values for %s, so it starts with its "+
			"earlier ones: %w", strings.Join(names, ", "), Redact(complaint, c.Home.Data(), l.Values))
	}
	c.FellBack.Set(failure)
}

// write writes values into the files, and reports whether any has changed. Nobody may move the data meanwhile.
func (c *Configurer) write(values Values, replica bool) (changed bool, err error) {
	if !c.Home.HasData() { // any file would keep a copy out of that directory
		return false, nil
	}
	timers := Values{}
	if replica {
		timers = replicaTimers
	}
	changed, err = c.Access.renewCertificate()
	for name, edit := range map[string]func(string) string{
		File:      func(string) string { return values.Text(timers) },
		MainFile:  WithInclude,
		RulesFile: func(text string) string { return c.Access.withLockout(values.WithRules(text, AccessRules)) },
	} {
		if name != File && !files.Exists(c.Home.DataPath(name)) { // PostgreSQL says that it is missing
			continue
		}
		edited, failed := c.Access.Edit(name, edit)
		changed, err = changed || edited && failed == nil, errors.Join(err, failed)
	}
	return changed, err
}
