package torture

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/playground"
)

// The variables by which a demo in namespaces learns where to serve its page, and where a browser finds that.
const (
	pageSocketEnv = "AIONDB_HA_LAB_PAGE_SOCKET"
	pageAddrEnv   = "AIONDB_HA_LAB_PAGE_ADDR"
)

// notIsolated is why this process has no namespaces of its own.
var notIsolated = "this process is not in namespaces of its own"

// Isolate runs this program again, with the same arguments, in new namespaces. There it
// can cut networks and mount disks that no other process sees, and that end with it.
// Signals are passed on.
//
// done is true if the program ran: then the caller must exit with code, and killed
// describes the signal that ended the program, if there was one. done is false in the
// copy, and on machines that do not allow namespaces. Run then omits some faults, and
// reports that. So it does for PostgreSQL unless root runs it: a user becomes root in namespaces of
// his own, and PostgreSQL never runs as root.
func Isolate(signals <-chan os.Signal, engine engines.Engine) (code int, killed string, done bool) {
	return isolate(signals, engine, true, nil)
}

// IsolateDemo is Isolate for a demo, which needs namespaces only for distance. The copy can read keys from the
// terminal. A browser cannot reach into the namespaces, so this process forwards the requests for the demo's page.
func IsolateDemo(signals <-chan os.Signal, cfg DemoConfig) (code int, killed string, done bool) {
	if !cfg.Cluster.Layout.Distant() || network.Isolated() {
		return 0, "", false
	}
	var env []string
	if cfg.Play {
		var stop func()
		var err error
		if env, stop, err = forwardPage(); err != nil {
			notIsolated = "open a port for the dashboard: " + err.Error()
			return 0, "", false
		}
		defer stop()
	}
	return isolate(signals, cfg.Cluster.Engine, false, env)
}

// forwardPage forwards a new port to a socket that only this user can reach, and returns the variables that name both.
func forwardPage() (env []string, stop func(), err error) {
	page, err := listenForPage(context.Background())
	if err != nil {
		return nil, nil, err
	}
	dir, err := os.MkdirTemp("", "aiondb-ha-page-")
	if err != nil {
		page.Close()
		return nil, nil, err
	}
	socket := filepath.Join(dir, "s")
	stopForwarding := playground.Forward(page, socket)
	return []string{pageSocketEnv + "=" + socket, pageAddrEnv + "=" + page.Addr().String()}, func() {
		stopForwarding()
		_ = os.RemoveAll(dir) // it has no data
	}, nil
}

func listenForPage(ctx context.Context) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
}

// openPage returns the listener for the demo's page, and the address at which a browser finds it.
func openPage(ctx context.Context) (page net.Listener, addr string, err error) {
	if socket := os.Getenv(pageSocketEnv); socket != "" {
		page, err = new(net.ListenConfig).Listen(ctx, "unix", socket)
		return page, os.Getenv(pageAddrEnv), err
	}
	if page, err = listenForPage(ctx); err != nil {
		return nil, "", err
	}
	return page, page.Addr().String(), nil
}

// isolate runs the copy with more variables. In a process group of its own, the copy gets each signal of the terminal
// only once, but cannot read from the terminal.
func isolate(signals <-chan os.Signal, engine engines.Engine, ownGroup bool, env []string) (code int, killed string,
	done bool) {
	if network.Isolated() {
		return 0, "", false
	}
	if engine.OtherUser && os.Geteuid() != 0 {
		notIsolated = engine.Server + " needs a cluster that root starts for that"
		return 0, "", false
	}
	cmd, err := network.Copy(os.Args[1:]...)
	if err != nil {
		notIsolated = err.Error()
		return 0, "", false
	}
	runtime.LockOSThread() // the parent-death signal follows the thread that forked
	defer runtime.UnlockOSThread()
	cmd.Env, cmd.SysProcAttr.Setpgid = append(cmd.Env, env...), ownGroup
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		notIsolated = fmt.Sprintf("the system does not allow namespaces (%v)", err)
		return 0, "", false
	}
	ended := make(chan struct{})
	var relay sync.WaitGroup
	relay.Go(func() {
		for {
			select {
			case sig := <-signals:
				_ = cmd.Process.Signal(sig)
			case <-ended:
				return
			}
		}
	})
	_ = cmd.Wait()
	close(ended)
	relay.Wait()
	if code = cmd.ProcessState.ExitCode(); code < 0 {
		code, killed = 1, cmd.ProcessState.String()
	}
	return code, killed, true
}
