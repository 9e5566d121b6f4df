package core

import (
	"context"
	"strings"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
)

// DatabaseSettings connects a failover.Configurable database to its part of the replicated settings.
type DatabaseSettings struct {
	fsm      *fsm.FSM
	leader   *route.Router
	proposer *route.Proposer

	db failover.Configurable // nil: the database takes no settings
}

// read returns the current settings, and the index that they are from.
func (d DatabaseSettings) read(ctx context.Context) (all map[string]string, index uint64, _ error) {
	s, err := d.leader.Latest(ctx)
	if err != nil {
		return nil, 0, err
	}
	all = map[string]string{}
	for _, setting := range s.Settings() {
		if name, is := strings.CutPrefix(setting.Key, failover.DatabaseSettings); is {
			all[name] = setting.Value
		}
	}
	return all, s.Revision(), nil
}

// Check returns a *fsm.RefusedError for a command that changes a setting in a way that the database rejects.
func (d DatabaseSettings) Check(ctx context.Context, c command.Command) error {
	var key string
	var value *string
	if update, is := c.(command.UpdateConfig); is {
		key, value = update.Key, &update.Value
	} else if write, is := c.(command.KvWrite); is && write.DeletesSetting() {
		key = string(write.Value)
	}
	name, is := strings.CutPrefix(key, failover.DatabaseSettings)
	switch {
	case !is || d.db == nil && value == nil:
		return nil
	case d.db == nil:
		return &fsm.RefusedError{Reason: "this node has no database that takes settings from the cluster: " +
			"ask a node that runs PostgreSQL"}
	}
	all, _, err := d.read(ctx)
	if err != nil {
		return err
	}
	if err := d.db.CheckSetting(ctx, all, name, value); err != nil {
		return &fsm.RefusedError{Reason: err.Error()}
	}
	return nil
}

// inherit commits the settings that have come with the data of a new cluster, and adds them to all. So the database
// never runs without its access rules. A value that an operator has set meanwhile stays.
func (d DatabaseSettings) inherit(ctx context.Context, all map[string]string) error {
	db, inherits := engine.As[engine.Inheriting](d.db)
	if !inherits {
		return nil
	}
	values, err := db.InheritedSettings()
	if err != nil || values == nil {
		return err
	}
	for name, value := range values {
		if _, has := all[name]; has {
			continue
		}
		all[name] = value
		update := command.UpdateConfig{Key: failover.DatabaseSettings + name, Value: value}
		if _, err := d.proposer.Propose(ctx, update, nil); err != nil {
			return err
		}
	}
	return db.ForgetInherited()
}

// Run gives the database its settings until ctx ends. It reads them with a quorum, because a node that has just started
// would otherwise pass through older ones.
func (d DatabaseSettings) Run(ctx context.Context) {
	for d.db != nil && ctx.Err() == nil {
		all, index, err := d.read(ctx)
		if err == nil {
			err = d.inherit(ctx, all)
		}
		var watcher *fsm.Watcher
		if err == nil {
			d.db.UseSettings(all)
			watcher, err = d.fsm.Updates().Watch(fsm.Filter{Kind: fsm.KindSetting, Prefix: failover.DatabaseSettings},
				fsm.From(index+1))
		}
		if err == nil {
			_, err = watcher.Next(ctx)
		}
		if err != nil {
			upkeep.Pause(ctx, pace.RetryUrgent.Most)
		}
	}
}
