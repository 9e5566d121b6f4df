package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/install"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// nodeDir returns the data directory that an argument names. For "" it returns that of this machine's node.
func (a *app) nodeDir(arg string) (string, error) {
	if arg != "" {
		return a.path(arg), nil
	}
	environ := a.machineEnviron()
	if environ == nil {
		environ = a.environ
	}
	if dir := settings.DataDir(environ); dir != "" {
		return dir, nil
	}
	path := filepath.Join(a.configDir, install.ConfigFile)
	if _, err := os.ReadFile(path); errors.Is(err, fs.ErrPermission) {
		return "", fmt.Errorf("this user cannot read %s: run the command with sudo, or name the data directory", path)
	}
	return "", misused("want DIR, the data directory of a node: `aiondb-ha setup` has made none on this machine")
}

// dataDir is nodeDir for a command whose only argument is [DIR], and which may have --config.
func (a *app) dataDir(in *input) (_ string, err error) {
	if a, err = a.withConfig(in.node.config); err == nil {
		in.dir, err = a.nodeDir(in.optional())
	}
	return in.dir, err
}

// engineOf returns the engine of the node or the directory that a command has used, "" if that is unknown.
func (a *app) engineOf(in *input) settings.Engine {
	if in.asked != nil {
		switch s, _ := in.asked.Status(a.ctx); {
		case notationOf(s).postgres():
			return engines.Postgres.Name
		case s.Engine != "":
			return settings.Engine(s.Engine)
		}
	}
	if found := engines.In(in.dir); in.dir != "" && len(found) == 1 {
		return found[0].Name
	}
	return ""
}

// forPostgres makes a command say what to do instead if it meets another engine.
func forPostgres(instead string, s setup) setup {
	return func(fs *pflag.FlagSet) runner {
		run := s(fs)
		return func(a *app, in *input) error {
			err := run(a, in)
			if errors.As(err, new(*api.NoAnswerError)) {
				return err
			}
			engine := a.engineOf(in)
			if engine == "" || engine == engines.Postgres.Name {
				return err
			}
			hint := fmt.Errorf("this command is for PostgreSQL, and the node has the engine %s: %s", term.Safe(string(engine)),
				instead)
			if err != nil {
				return hint
			}
			fmt.Fprintln(a.stderr, hint)
			return nil
		}
	}
}

// forAionDB makes a command say what to do instead if its first argument is the directory of a node with PostgreSQL.
func forAionDB(instead string, s setup) setup {
	return func(fs *pflag.FlagSet) runner {
		run := s(fs)
		return func(a *app, in *input) error {
			if in.dir = in.optional(); a.engineOf(in) == engines.Postgres.Name {
				return errors.New("this command is for AionDB, and the node has the engine postgres: " + instead)
			}
			return run(a, in)
		}
	}
}

// noteUnseen says that a replicated setting is none of PostgreSQL's, if the cluster runs that.
func (a *app) noteUnseen(in *input, name, instead string) {
	if !strings.HasPrefix(name, api.DatabaseSettings) && a.engineOf(in) == engines.Postgres.Name {
		fmt.Fprintf(a.stderr, "PostgreSQL will not see this: for its settings, use `aiondb-ha postgres %s`\n",
			term.Safe(instead))
	}
}
