package engines

import (
	"context"
	"errors"
	"fmt"
	"net"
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
