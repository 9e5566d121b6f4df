package postgres

import (
	"context"
	"fmt"
	"os/user"
	"strconv"

	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// StageAdoption moves the data of a stopped primary from cfg.Adopt into cfg.Dir, where the next Open adopts it without
// Config.Adopt. Unlike Open, it lets root give the data of another user to cfg.User. The new cluster takes over the
// StoredSettings. detach removes those of the WAL archive, so that a restored copy cannot write to its original's.
//
// It returns what has changed or is lost, uses the same fields as CheckAdoption, and can be repeated after a crash.
func StageAdoption(ctx context.Context, cfg Config, detach bool) (changes []string, _ error) {
	home, err := newHome(cfg)
	if err != nil {
		return nil, err
	}
	staged := files.Exists(home.Path(data.StagedDir))
	if home.HasData() || files.Exists(home.Path(data.HadDataFile)) || staged && files.Exists(cfg.Adopt) {
		return nil, fmt.Errorf("%s has got data before: move it away, or choose a new data directory", cfg.Dir)
	}
	if !staged {
		cfg.User = ownerName(cfg.Adopt)
		former, err := newHome(cfg)
		if err != nil {
			return nil, err
		} else if changes, err = data.Stage(ctx, home, former, cfg.Adopt, detach); err != nil {
			return nil, err
		}
	}
	return changes, data.OwnStaged(home)
}

// ownerName returns the owner of a directory if this process is root and can act as that user, and otherwise "".
func ownerName(dir string) string {
	if owner, err := files.OwnerOf(dir); err == nil && owner.Other {
		if u, err := user.LookupId(strconv.Itoa(int(owner.UID))); err == nil {
			return u.Username
		}
	}
	return ""
}

// StoredSettings returns the settings and rules that a cluster has written into a data directory of PostgreSQL.
func StoredSettings(dir string) map[string]string { return conf.Read(dir) }

// inheritance has the settings that have come with staged data.
type inheritance struct{ home *process.Home }

var _ engine.Inheriting = operations{}

// InheritedSettings implements engine.Inheriting.
func (i inheritance) InheritedSettings() (values map[string]string, err error) {
	err = i.home.Load(data.InheritedFile, &values)
	return values, err
}

// ForgetInherited implements engine.Inheriting.
func (i inheritance) ForgetInherited() error { return files.Remove(i.home.Path(data.InheritedFile)) }
