package engines

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/settings"
)

// Listen opens a port. Its errors name the setting to change.
func Listen(ctx context.Context, what, option, addr string) (net.Listener, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, listenError(what, option, addr, err)
	}
	return l, nil
}

// CheckHost returns the error of Listen for a host that is not this machine. It lets the system choose the port,
// because a node may be about to open the real one.
func CheckHost(ctx context.Context, what, option, addr string) error {
	host, _, _ := net.SplitHostPort(addr) // the settings are valid
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		return listenError(what, option, addr, err)
	}
	return l.Close()
}

// CheckPrivilegedPort fails if Linux reserves the port of addr for root.
func CheckPrivilegedPort(addr string) error {
	limit, _ := os.ReadFile("/proc/sys/net/ipv4/ip_unprivileged_port_start") // without it, every port passes
	first, _ := strconv.Atoi(strings.TrimSpace(string(limit)))
	_, text, _ := net.SplitHostPort(addr)
	if port, _ := strconv.Atoi(text); port == 0 || port >= first {
		return nil
	}
	return fmt.Errorf("only root or a program with CAP_NET_BIND_SERVICE can listen at %s: choose a port from %d up",
		addr, first)
}

func listenError(what, option, addr string, err error) error {
	name := settings.Option{Name: option}
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("the %s address %s is in use: stop the program that uses it, or change %s (--%s)",
			what, addr, name.Env(), option)
	}
	var op *net.OpError
	if errors.As(err, &op) {
		err = op.Err
	}
	return fmt.Errorf("listen on the %s address %s: %w: set %s (--%s) to an address of this machine",
		what, addr, err, name.Env(), option)
}
