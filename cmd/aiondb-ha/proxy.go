package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/proxy"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

const (
	// proxyPoll is the time between two attempts to ask a node about its database, and between two looks at the
	// proxy's certificate.
	proxyPoll = 2 * time.Second
	// metricsTimeout limits a request for the proxy's metrics.
	metricsTimeout = 10 * time.Second
	// proxyShare is the part of the machine's processors that the proxy uses. The others belong to the application, and
	// threads that look for work would take their time.
	proxyShare = 4
)

func (a *app) proxyCommand() *cobra.Command {
	c := &cobra.Command{Use: "proxy", Short: "give an application one address that leads to the primary",
		Long: "Run it on the machine of the application, with the API of one node or more and a token that can read. It\n" +
			"finds the other nodes, holds connections while there is no primary, and moves idle sessions to a new one.\n" +
			"It never repeats a request. With --read-listen, a second address leads to the replicas.\n" +
			"SIGTERM or Ctrl-C lets open transactions end; a second signal ends the proxy at once.",
		Example: "aiondb-ha proxy --listen 127.0.0.1:6432 --api 10.0.0.1:7700,10.0.0.2:7700,10.0.0.3:7700 \\\n" +
			"    --api-token-file read-token --api-ca aiondb-ha-ca.pem"}
	in := a.prepare(c, setupProxy)
	in.nodeFlags(c.Flags())
	a.complete(c, in)
	return c
}

// proxyFlags are the flags of the proxy that its Config does not have.
type proxyFlags struct {
	listen, metrics, cert, key, variables, logFormat string
	stateDir, renewedDir                             string

	readListen string
	reads      proxy.ReadConfig
}

func setupProxy(fs *pflag.FlagSet) runner {
	var f proxyFlags
	var cfg proxy.Config
	fs.StringVar(&f.listen, "listen", "", "`ADDRESS` for clients: HOST:PORT, or the path of a Unix socket")
	fs.StringVar(&f.readListen, "read-listen", "", "second `ADDRESS`, whose sessions read on the replicas")
	fs.DurationVar(&f.reads.MaxLag, "read-max-lag", 0, "longest `DURATION` by which such a replica may lag; 0: any")
	fs.BoolVar(&f.reads.Fallback, "read-fallback", false, "read on the primary while no replica can be used")
	fs.BoolVar(&f.reads.OwnWrites, "read-your-writes", false, "let each transaction at --read-listen see the commits "+
		"that this proxy has acknowledged")
	fs.DurationVar(&f.reads.Wait, "read-wait", proxy.DefaultReadWait,
		"longest `DURATION` that it waits for a replica to replay them")
	fs.Func("server", "`KEY=VALUE` for the connections to the servers, as in libpq; repeat it for several "+
		"(default: sslmode=prefer)", func(setting string) error {
		cfg.Server += " " + setting
		return nil
	})
	fs.StringVar(&f.cert, "tls-cert", "", "`FILE` with a certificate for clients; needed beyond loopback")
	fs.StringVar(&f.key, "tls-key", "", "`FILE` with the key of that certificate")
	fs.IntVar(&cfg.MaxSessions, "max-sessions", proxy.DefaultMaxSessions, "`NUMBER` of sessions at most")
	fs.DurationVar(&cfg.Wait, "wait", proxy.DefaultWait, "longest `DURATION` that a login or request waits for a primary")
	fs.DurationVar(&cfg.StopWait, "stop-wait", proxy.DefaultStopWait,
		"longest `DURATION` that open transactions continue after SIGTERM")
	fs.StringVar(&f.variables, "custom-variables", "", "for servers without aiondb_guard: the complete `LIST` of "+
		"variables such as app.tenant that sessions set, or none")
	fs.StringVar((*string)(&cfg.ProcessID), "process-id", string(proxy.KeepProcessID), "`RULE` for the process ID that "+
		"clients use in pg_cancel_backend after a move: keep the old one, update it, or close the session")
	fs.StringVar(&f.stateDir, "state-dir", "", "`DIR` where it keeps the members for its next start (default: "+
		"$STATE_DIRECTORY, or ~/.local/state/aiondb-ha)")
	fs.StringVar(&f.renewedDir, "renewed-credentials", "", "for systemd: `DIR` with a newer token and CA than those "+
		"in $CREDENTIALS_DIRECTORY")
	fs.StringVar(&f.metrics, "metrics", "", "`HOST:PORT` for /metrics and /ready, without TLS or token")
	fs.StringVar(&f.logFormat, "log-format", "text", "`FORMAT` of the log: text or json")
	return func(a *app, in *input) error {
		if err := f.check(cfg); err != nil {
			return err
		}
		if f.variables == "none" {
			cfg.CustomVariables = []string{}
		} else if f.variables != "" {
			cfg.CustomVariables = textinput.List(f.variables)
		}
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: "aiondb-ha.proxy", Output: daemon.LogTo(a.stderr, a.getenv),
			JSONFormat: f.logFormat == "json", TimeFormat: "2006-01-02T15:04:05.000Z07:00"})
		return a.runProxy(in, f, cfg)
	}
}

func (f proxyFlags) check(cfg proxy.Config) error {
	switch {
	case f.listen == "":
		return misused("want --listen ADDRESS, such as 127.0.0.1:6432")
	case f.readListen == "" && f.reads != proxy.ReadConfig{Wait: proxy.DefaultReadWait}:
		return misused("the flags for reads need --read-listen ADDRESS, such as 127.0.0.1:6433")
	case f.reads.MaxLag != 0 && f.reads.MaxLag < proxy.MinReadLag:
		return misused("--read-max-lag %v: want at least %v, or --read-your-writes", f.reads.MaxLag, proxy.MinReadLag)
	case f.reads.Wait <= 0:
		return misused("--read-wait: want a positive duration, such as 5s")
	case f.reads.Wait != proxy.DefaultReadWait && !f.reads.OwnWrites:
		return misused("--read-wait needs --read-your-writes")
	case (f.cert == "") != (f.key == ""):
		return misused("give both --tls-cert and --tls-key")
	case cfg.MaxSessions < 1:
		return misused("--max-sessions %d: want at least 1", cfg.MaxSessions)
	case cfg.Wait <= 0 || cfg.StopWait <= 0:
		return misused("--wait and --stop-wait: want a positive duration, such as 10s")
	case f.logFormat != "text" && f.logFormat != "json":
		return misused("--log-format %q: want text or json", f.logFormat)
	}
	return nil
}

// runProxy serves until a signal comes, or all nodes reject the credentials at the start.
func (a *app) runProxy(in *input, f proxyFlags, cfg proxy.Config) error {
	if a.getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/proxyShare))
		defer runtime.SetDefaultGOMAXPROCS()
	}
	ctx, fail := context.WithCancelCause(a.ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer fail(nil)
	var err error
	if cfg.API, err = a.clientConfig(in, cmp.Or(time.Duration(in.timeout), api.DefaultTimeout)); err != nil {
		return err
	}
	nodes, err := nodeClients(cfg.API)
	if err != nil {
		return err
	}
	if f.cert != "" {
		cert, err := credentials.LoadAPICertificate(a.path(f.cert), a.path(f.key), time.Now(), cfg.Logger)
		if err != nil {
			return fmt.Errorf("--tls-cert: %w", err)
		}
		cfg.TLS = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: cert.TLS().GetCertificate}
		background.Go(func() { every(ctx, proxyPoll, func() bool { cert.Refresh(time.Now()); return true }) })
	}
	if f.readListen != "" {
		if f.reads.Listener, err = proxy.Listen(a.path(f.readListen)); err != nil {
			return fmt.Errorf("--read-listen: %w", err)
		}
		defer f.reads.Listener.Close()
		cfg.Reads = &f.reads
	}
	cfg.MembersFile = a.membersFile(f)
	p, err := proxy.New(cfg)
	if err != nil {
		return misused("%v", err)
	}
	l, err := proxy.Listen(a.path(f.listen))
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	defer l.Close()
	if err := p.CheckAddress(l.Addr()); err != nil {
		return err
	}
	if cfg.Reads != nil {
		if err := p.CheckAddress(cfg.Reads.Listener.Addr()); err != nil {
			return err
		}
		cfg.Logger.Info("leading reads to the replicas", "address", cfg.Reads.Listener.Addr().String())
	}
	if f.metrics != "" {
		ml, err := net.Listen("tcp", f.metrics)
		if err != nil {
			return fmt.Errorf("--metrics: %w", err)
		}
		server := &http.Server{Handler: p.Handler(), ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout}
		defer func() { _ = server.Close() }()
		background.Go(func() { _ = server.Serve(ml) }) // it returns after Close
	}
	cfg.Logger.Info("listening", "address", l.Addr().String(), "nodes", len(nodes))
	daemon.Announce(a.getenv, cfg.Logger, "READY=1")
	background.Go(func() { a.renewProxy(ctx, p, in, a.path(f.renewedDir), cfg) })
	background.Go(func() {
		introduce(ctx, nodes, cfg, func(rejection error) {
			if !p.KnowsCluster() { // otherwise those nodes may have been removed, or the token replaced
				fail(rejection)
			}
		})
	})
	if err := p.Serve(ctx, l); err != nil || a.ctx.Err() != nil {
		return err
	}
	return context.Cause(ctx)
}

// nodeClients returns a client for each node. It connects to none, because the proxy may start before them.
func nodeClients(all api.Config) (clients []*api.Client, err error) {
	for _, address := range all.Addresses {
		one := all
		one.Addresses = []string{address}
		c, err := api.NewClient(one)
		if err != nil {
			return nil, err
		}
		clients = append(clients, c)
	}
	return clients, nil
}

// introduce logs for each node which sessions cannot move away from its database. It calls fail if all nodes reject the
// token, because then the proxy can serve nobody.
func introduce(ctx context.Context, nodes []*api.Client, cfg proxy.Config, fail func(error)) {
	var asking sync.WaitGroup
	var rejections atomic.Int64
	for _, node := range nodes {
		asking.Go(func() {
			every(ctx, proxyPoll, func() (again bool) {
				status, err := node.Status(ctx)
				if answer := new(api.Error); errors.As(err, &answer) && answer.Code == api.CodeUnauthorized {
					if rejections.Add(1) == int64(len(nodes)) {
						fail(err)
					}
					return false
				}
				if limit := moveLimit(status.Database, cfg.CustomVariables != nil); err == nil && limit != "" {
					cfg.Logger.Warn(limit, "node", status.NodeID.String(), "database", status.Database)
				}
				return err != nil
			})
		})
	}
	asking.Wait()
}

// moveLimit says which sessions cannot move, for a database as a node's status describes it.
func moveLimit(database string, declared bool) string {
	switch {
	case database == "" || strings.Contains(database, "with aiondb_guard"):
		return ""
	case !notation(database).postgres():
		return "this database cannot list the state of a session: at a change of the primary, sessions that have run a " +
			"statement are closed between two transactions"
	case declared:
		return "without aiondb_guard, a move loses custom variables that --custom-variables does not name, and sessions " +
			"that have changed their role are closed: run `aiondb-ha postgres install-guard` on the node"
	}
	return "without aiondb_guard, sessions that have run a statement cannot move, and are closed at a change of the " +
		"primary: run `aiondb-ha postgres install-guard` on the node, or give --custom-variables"
}

// every calls step now and after each pause, until it returns false or ctx ends.
func every(ctx context.Context, pause time.Duration, step func() bool) {
	tick := time.NewTicker(pause)
	defer tick.Stop()
	for step() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
