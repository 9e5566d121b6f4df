// Package daemon runs a node with its database and its API as the main job of a process: for the command
// serve, and inside a server that links the C library.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/exporter"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// exitEnv, set to 1, makes serve end at the end of its standard input, so that no
// node survives a parent that dies.
const exitEnv = "AIONDB_HA_EXIT_WITH_STDIN"

// Process is the process that runs a node.
type Process struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Environ        []string
	Version        string
	// Program is the file whose update the status reports. It may be zero.
	Program Program
	// Adapt may change the engine that the settings name. It may be nil.
	Adapt func(engines.Engine) engines.Engine
}

func (p Process) getenv(name string) string { return engines.Getenv(p.Environ, name) }

// ErrRestart, as the cause of the end of Serve's context, means that the process will run the node again.
var ErrRestart = errors.New("the process restarts")

// Dismissed reports whether an error of Serve means that the cluster has removed or replaced the node.
func Dismissed(err error) bool {
	return errors.Is(err, core.ErrRemoved) || errors.Is(err, core.ErrReplaced)
}

// Failed reports whether an error of Serve means that the node has failed, and needs a repair.
func Failed(err error) bool { return errors.Is(err, ha.ErrFailed) }

// server is a node with its database and its API. Fields are nil until open has set them.
type server struct {
	process  Process
	settings settings.Settings
	log      hclog.Logger
	api      net.Listener
	prepared *ha.Prepared // until node takes it over
	engine   engines.Engine
	data     engines.Opened // without a database on a witness
	node     *ha.Node
	exporter *exporter.Exporter
	http     *http.Server
	failed   chan error // gets the error if the API fails
	told     func()     // returns when the role command has heard of the end of the node

	observability observability
}

// Serve runs a node until the context ends or the node fails.
func (p Process) Serve(ctx context.Context, s settings.Settings, flags *settings.Flags) error {
	boundGarbage()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	color := hclog.ColorOff
	if term.For(p.Stderr, p.getenv).On() {
		color = hclog.ForceColor
	}
	srv := &server{settings: s, process: p, failed: make(chan error, 1), log: hclog.New(&hclog.LoggerOptions{
		Name: "aiondb-ha", Level: s.LogLevel, Output: LogTo(p.Stderr, p.getenv), Color: color, JSONFormat: s.LogJSON,
		TimeFormat: "2006-01-02T15:04:05.000Z07:00",
	})}
	if err := exporter.CollectLibraries(); err != nil {
		return err
	}
	for _, w := range s.Warnings {
		srv.log.Warn(w)
	}
	stopObservability, err := srv.serveObservability(ctx)
	if err != nil {
		return err
	}
	defer stopObservability()
	if err := srv.open(ctx); ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx))) {
		srv.log.Info("stopped during the start", "at", err) // on request, so a supervisor must see no failure
		return srv.abandon()
	} else if err != nil {
		return errors.Join(err, srv.abandon())
	}
	srv.told = roleCommand(s.RoleCommand).follow(srv.node, srv.log)
	srv.serveHTTP()
	srv.observability.show(srv.node, srv.data.DB)
	if p.getenv(exitEnv) == "1" {
		go func() {
			_, _ = io.Copy(io.Discard, p.Stdin)
			stop()
		}()
	}
	reload := make(chan os.Signal, 1)
	defer NotifyReload(reload)()
	fmt.Fprintf(p.Stdout, "node %s ready: ha %s, api %s://%s, data %s, state %s\n",
		srv.node.ID(), s.Node.BindAddr, srv.scheme(), srv.api.Addr(), srv.data.Addr, s.Node.StateDir())

	fixed := settings.Fixed(flags, p.Environ)
	supervisor := newSupervisor(p.getenv, srv.log)
	supervisor.say("READY=1")
	watching, endWatch := context.WithCancel(context.WithoutCancel(ctx))
	defer endWatch()
	supervisor.watch(watching, func() {
		if ctx.Err() == nil { // the watchdog goes on during a shutdown, which has limits of its own
			srv.node.Status()
		}
	})
	defer srv.economize(ctx)()
	var failure error
	for running := true; running; {
		select {
		case <-time.After(pace.Next(srv.node.ID(), 2*pace.PollSlow)):
			srv.node.SetUpdateWarning(p.Program.updateWarning(p.Version))
		case <-reload:
			srv.reload(flags, p.Environ, fixed)
		case <-ctx.Done():
			running = false
		case <-srv.node.Done(): // it has failed, and its Close returns why
			running = false
		case failure = <-srv.failed:
			running = false
		}
	}
	if !errors.Is(context.Cause(ctx), ErrRestart) {
		supervisor.say("STOPPING=1")
	}
	stop()
	return errors.Join(failure, srv.shutDown(supervisor))
}

// reload uses what has changed in the config file and in files with secrets. fixed has the settings
// of the start that cannot change.
func (s *server) reload(flags *settings.Flags, environ []string, fixed map[string]string) {
	next, err := settings.Load(flags, environ)
	if err != nil {
		s.log.Error("the settings have errors, so the old ones stay in use", "error", err)
		return
	}
	s.log.SetLevel(next.LogLevel)
	if s.node.ReloadCredentials() == nil { // it logs errors itself
		s.log.Info("reloaded secrets, certificates, API tokens and the log level")
	}
	changed := settings.Fixed(flags, environ)
	var names []string
	for _, o := range settings.Options() {
		if changed[o.Env()] != fixed[o.Env()] {
			names = append(names, o.Env())
		}
	}
	if len(names) > 0 {
		s.log.Warn("restart the node to use the new values of these settings", "settings", strings.Join(names, ", "))
	}
}
