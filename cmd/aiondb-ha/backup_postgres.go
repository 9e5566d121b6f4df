package main

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/backrest"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/install"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/postgres"
)

// backupsOf asks the node of a machine, and makes it the node that the command talks to.
func (a *app) backupsOf(m *install.Machine, in *input) (*install.Backups, error) {
	return m.Backups(a.ctx, func(config string) (*api.Client, error) {
		in.node.config = config
		return a.client(in)
	})
}

// setupPostgresBackup is `backup` without arguments.
func setupPostgresBackup(fs *pflag.FlagSet) runner {
	dir := fs.String("dir", "", "PostgreSQL: the `DIR` that setup was given")
	quiet := fs.Bool("if-primary", false, "PostgreSQL: do nothing on a replica, as the timer does")
	due := fs.Bool("is-due", false, "PostgreSQL: take none, and fail unless this node should take one now")
	return func(a *app, in *input) error {
		m, err := install.In(cmp.Or(a.path(*dir), a.configDir), a.getenv)
		if err != nil {
			return err
		}
		m.Out = a.stderr
		backups, err := a.backupsOf(m, in)
		if err != nil {
			return err
		}
		defer backups.Close()
		if *due {
			reason, err := backups.Due(a.ctx)
			if err != nil || reason == "" {
				return cmp.Or(explained(err), errors.New("no backup is due"))
			}
			return a.result(in, map[string]string{"due": reason}, "%s", reason)
		}
		b, err := backups.Take(a.ctx)
		if *quiet && errors.Is(err, install.ErrNotPrimary) {
			return a.result(in, struct{}{}, "%s", install.ErrNotPrimary)
		} else if err != nil {
			return explained(err)
		}
		return a.result(in, map[string]string{"label": b.Label, "type": b.Type, "lsn": b.LSN.Stop},
			"the backup %s is complete, with the data up to %s", term.Safe(b.Label), term.Safe(b.LSN.Stop))
	}
}

// optionsFlag adds --options, and returns a function that reads its file.
func optionsFlag(fs *pflag.FlagSet) func(*app) (backrest.Options, error) {
	file := fs.String("options", "", "private `FILE` with options of pgBackRest, such as the endpoint and keys for S3")
	return func(a *app) (options backrest.Options, _ error) {
		if *file == "" {
			return nil, nil
		}
		raw, err := credentials.ReadPrivateFile(a.path(*file))
		if err == nil {
			options, err = backrest.ParseOptions(raw)
		}
		if err != nil {
			return nil, fmt.Errorf("--options: %w", err)
		}
		a.warn(options.Warnings())
		return options, nil
	}
}

func setupSetupBackup(fs *pflag.FlagSet) runner {
	days := fs.Uint16("keep-days", 0, fmt.Sprintf("a restore can go back `N` days (default: as before, or %d)",
		backrest.DefaultKeepDays))
	options, machine := optionsFlag(fs), machineFlags(fs, false)
	return func(a *app, in *input) (err error) {
		r := install.Repository{Location: in.args[0], KeepDays: int(*days)}
		if fs.Changed("keep-days") && *days == 0 {
			return misused("--keep-days: want at least 1")
		} else if r.Options, err = options(a); err != nil {
			return err
		}
		m, err := machine(a)
		if err != nil {
			return err
		}
		backups, err := a.backupsOf(m, in)
		if err != nil {
			return err
		}
		defer backups.Close()
		return explained(backups.SetUp(a.ctx, r, func(dataDir string) error {
			in.args = []string{dataDir}
			return a.orderServers(in, "restarted", postgres.Restart, true)
		}))
	}
}

// sourceFlags adds the flags that give a new cluster its data, and returns a function that reads them.
func sourceFlags(fs *pflag.FlagSet) func(*app, settings.Engine) (install.Source, error) {
	var s install.Source
	adopt := fs.String("adopt", "", "begin with the data in `DIR`: that of a stopped server, or a backup of AionDB")
	restore := fs.String("restore", "", "begin with a backup of PostgreSQL from `REPOSITORY`, which is only read")
	to := fs.String("to", "", "restore up to a `TIME` with its zone, or a WAL position (default: the archive's end)")
	fs.Uint64Var((*uint64)(&s.Target.Timeline), "timeline", 0, "restore along timeline `N` (default: the latest)")
	fs.StringVar(&s.Stanza, "stanza", "", "`NAME` of the stanza to restore, if the repository has several")
	options := optionsFlag(fs)
	return func(a *app, engine settings.Engine) (_ install.Source, err error) {
		if fs.Changed("to") {
			if err := s.Target.Set(*to); err != nil {
				return s, misused("--to %.80q: %v", *to, err)
			}
		}
		switch adopts, restores := fs.Changed("adopt"), fs.Changed("restore"); {
		case !restores && (s.Target != backrest.Target{} || s.Stanza != "" || fs.Changed("options")):
			err = misused("--to, --timeline, --stanza and --options need --restore")
		case restores && (adopts || engine != settings.EnginePostgres):
			err = misused("--restore needs --engine postgres, and no --adopt; a backup of AionDB takes --adopt")
		case adopts && (*adopt == "" || engine != settings.EnginePostgres && engine != settings.EngineAionDB):
			err = misused("--adopt needs a directory, and --engine postgres or aiondb")
		case adopts:
			s.Adopt, err = filepath.Abs(a.path(*adopt))
		case restores:
			given, unread := options(a)
			s.Restore, err = backrest.At(*restore)
			if err = cmp.Or(err, unread); err == nil {
				s.Restore, err = s.Restore.With(given)
			}
		}
		return s, err
	}
}
