package linked

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/aiondb"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// Variables of the server.
const (
	dataDirEnv = "AIONDB_STORAGE_DATA_DIR"
	listenEnv  = "AIONDB_PGWIRE_LISTEN_ADDR"

	defaultDataDir = "./data/aiondb"
	defaultListen  = "127.0.0.1:5432"
	noHTTP         = "--no-observability"
)

// valueFlags maps the server's flags with a value to the variables that mean the same; "" if the value does not
// matter here.
var valueFlags = map[string]string{ //nolint:gosec // names of variables
	"--data-dir":           dataDirEnv,
	"--listen-addr":        listenEnv,
	"--storage-backend":    "AIONDB_STORAGE_BACKEND",
	"--bootstrap-user":     "AIONDB_BOOTSTRAP_USER",
	"--bootstrap-password": "AIONDB_BOOTSTRAP_PASSWORD",
	"--observability-bind": daemon.ObservabilityBindEnv,
	"--observability-port": daemon.ObservabilityPortEnv,
	"--input":              "",
	"--output":             "",
}

// command is a command line of the server, with its flags turned into variables. Flags would override what the
// node sets later.
type command struct {
	tool    string // doctor, upgrade, dump, restore, or help; "" for the server
	environ []string
	fault   error // an argument that a cluster cannot use
}

func parseCommand(args, environ []string) command {
	c := command{environ: slices.Clone(environ)}
	for i := 0; i < len(args); i++ {
		switch name, hasValue := valueFlags[args[i]]; {
		case i == 0 && slices.Contains([]string{"doctor", "upgrade", "dump", "restore"}, args[i]):
			c.tool = args[i]
		case slices.Contains([]string{"--help", "-h", "--version", "-V"}, args[i]):
			c.tool = "help"
		case hasValue && i+1 < len(args):
			if i++; name != "" {
				c.set(name, args[i])
			}
		case args[i] == "--allow-unencrypted-storage":
			c.set("AIONDB_ALLOW_UNENCRYPTED_STORAGE", "true")
		case args[i] == "--ephemeral":
			c.set("AIONDB_IN_MEMORY", "true")
			c.fault = errors.New("--ephemeral: a cluster needs a server that writes a log: leave the flag out")
		case args[i] != noHTTP && c.fault == nil:
			c.fault = fmt.Errorf("the argument %q is unknown or lacks its value: see --help", args[i])
		}
	}
	return c
}

func (c *command) get(name string) string { return engines.Getenv(c.environ, name) }

func (c *command) set(name, value string) {
	c.environ = append(slices.DeleteFunc(c.environ, func(e string) bool { return strings.HasPrefix(e, name+"=") }),
		name+"="+value)
}

func (c *command) dataDir() string { return cmp.Or(c.get(dataDirEnv), defaultDataDir) }

// enabled reports whether HA is on. As for AionDB, it is off by default.
func (c *command) enabled() (bool, error) {
	const name = settings.EnvPrefix + "ENABLED"
	on, ok := textinput.Bool(cmp.Or(c.get(name), "false"))
	if !ok {
		return false, fmt.Errorf("%s: %q is neither true nor false", name, c.get(name))
	}
	return on, nil
}

// checkAlone refuses to write to the directory of a cluster without that cluster. It does the work of doctor and
// upgrade there itself, and then reports that the process is done.
func (c *command) checkAlone(stdout io.Writer) (done bool, err error) {
	dir := c.dataDir()
	owner, err := aiondb.Owner(dir)
	switch {
	case c.tool == "help" || owner == "" && err == nil:
		return false, nil
	case err == nil && (c.tool == "doctor" || c.tool == "upgrade"):
		return true, c.checkNode(stdout, owner)
	}
	return true, cmp.Or(err, fmt.Errorf("%s belongs to a cluster, whose data is in %s: to use it without HA, stop all "+
		"nodes and run `aiondb-ha release %[1]s` on the last primary", dir, owner))
}

// checkNode checks the database of a node, and whether this program starts from it. The server's own tools know
// neither the mirror's checksums nor its place.
func (c *command) checkNode(stdout io.Writer, dir string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	tool, untried := aiondb.Tool{Environ: c.environ}, daemon.CheckOwner(dir)
	if untried == nil {
		tool.Bin, untried = os.Executable()
	}
	started, err := tool.Check(ctx, dir)
	if errors.Is(err, aiondb.ErrCheckFailed) {
		return fmt.Errorf("%w: nothing is changed: if the former program can, keep that, and upgrade a backup instead: "+
			"see `aiondb-ha help backup`", err)
	} else if err != nil {
		return err
	}
	fmt.Fprintf(stdout, "aiondb-ha: the files in %s are as the cluster wrote them, and stay unchanged\n", dir)
	if started {
		_, err = fmt.Fprintln(stdout, "aiondb-ha: this server has started from them, so they need no upgrade")
	} else {
		_, err = fmt.Fprintln(stdout, "aiondb-ha: NOT CHECKED by a start:", cmp.Or(untried, errors.New("they are empty")))
	}
	return err
}
