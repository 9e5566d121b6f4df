// Package linked runs a node with the engine aiondb inside the process of AionDB's server.
//
//	main ──► Enter ── standby ── promotion ──► the rest of main ── demotion ──► exec ──► main
package linked

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// nodeDir is the default of the node's data directory, inside that of the server. AionDB's own HA uses the name ha.
const nodeDir = "aiondb-ha"

// Enter is the first thing that the server's main function does. With HA on, it returns when the node is promoted,
// and has then prepared the environment for the server. It ends the process when the node ends or cannot start.
//
// takeSignals must keep SIGTERM and SIGINT from the server, and return a function that waits for one of them.
func Enter(version string, takeSignals func() (wait func())) {
	c := parseCommand(os.Args[1:], os.Environ())
	on, err := c.enabled()
	if c.tool != "" || err == nil && !on {
		if done, err := c.checkAlone(os.Stdout); done {
			exit(err)
		}
		return
	}
	program, missing := os.Executable()
	if err := cmp.Or(err, c.fault, missing); err != nil {
		exit(err)
	}
	c.set(dataDirEnv, c.dataDir())
	c.chooseObservability(slices.Contains(os.Args[1:], noHTTP))
	h := &host{program: program, environ: c.environ, promoted: make(chan []string, 1)}
	if !slices.Equal(os.Args[1:], []string{noHTTP}) {
		h.exec()
	}
	ctx, stop := context.WithCancelCause(context.Background())
	h.stop = stop
	go h.awaitSignals(takeSignals())
	go h.serve(ctx, version, c)
	environ := <-h.promoted
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AIONDB_") {
			_ = os.Unsetenv(name) // it fails only for invalid names
		}
	}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		_ = os.Setenv(name, value) // as above
	}
}

// chooseObservability gives the node the HTTP port that the server would have opened. It decides once, because each
// later start of the program has the flag that turns the server's own port off.
func (c *command) chooseObservability(off bool) {
	const chosen = "AIONDB_OBSERVABILITY_CHOSEN"
	switch {
	case c.get(chosen) != "":
	case off:
		c.set(daemon.ObservabilityBindEnv, "")
		c.set(daemon.ObservabilityPortEnv, "")
	default:
		c.set(daemon.ObservabilityPortEnv, cmp.Or(c.get(daemon.ObservabilityPortEnv), daemon.DefaultObservabilityPort))
	}
	c.set(chosen, "true")
}

// host implements aiondb.Host. Its goroutines end with the process.
type host struct {
	program  string
	environ  []string
	promoted chan []string
	stop     context.CancelCauseFunc
	ending   atomic.Bool
}

// Run implements aiondb.Host.
func (h *host) Run(environ []string) { h.promoted <- environ }

// Restart implements aiondb.Host.
func (h *host) Restart() { h.stop(daemon.ErrRestart) }

// awaitSignals hands over at the first signal, and ends the process at the second.
func (h *host) awaitSignals(wait func()) {
	wait()
	h.ending.Store(true)
	h.stop(nil)
	wait()
	exit(errors.New("ended by a second signal"))
}

// serve runs the node, and then ends or replaces the process.
func (h *host) serve(ctx context.Context, version string, c command) {
	flags := settings.Register(flag.NewFlagSet("", flag.ContinueOnError))
	flags.Defaults = map[string]string{
		"engine":     string(settings.EngineAionDB),
		"aiondb-bin": h.program,
		"data-dir":   filepath.Join(c.dataDir(), nodeDir),
		"data-addr":  cmp.Or(c.get(listenEnv), defaultListen),
	}
	s, err := settings.Load(flags, h.environ)
	if err == nil && s.Engine != settings.EngineAionDB {
		err = fmt.Errorf("the engine is %s, but this program is AionDB's server: remove that setting", s.Engine)
	}
	if err != nil {
		exit(err)
	}
	inProcess := func(e engines.Engine) engines.Engine {
		e.Open = engines.OpenAionDB(h)
		return e
	}
	err = daemon.Process{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Environ: h.environ, Version: version,
		Adapt: inProcess}.Serve(ctx, s, flags)
	if errors.Is(context.Cause(ctx), daemon.ErrRestart) && !h.ending.Load() && !daemon.Failed(err) {
		report(err)
		h.exec()
	}
	exit(err)
}

// exec replaces the process by a new start of the program.
func (h *host) exec() {
	err := syscall.Exec(h.program, []string{os.Args[0], noHTTP}, h.environ) //nolint:gosec // this very program
	exit(fmt.Errorf("start %s again: %w", h.program, err))
}

func report(err error) {
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			fmt.Fprintln(daemon.LogTo(os.Stderr, os.Getenv), "aiondb-ha:", line)
		}
	}
}

// exit ends the process with the exit status that `aiondb-ha serve` would have.
func exit(err error) {
	report(err)
	switch {
	case daemon.Dismissed(err):
		os.Exit(3)
	case err != nil:
		os.Exit(1)
	}
	os.Exit(0)
}
