//go:build !linux

package peer

import (
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"syscall"
)

// Supported is false, because only Linux names the user.
const Supported = false

// User returns an error that matches errors.ErrUnsupported.
func User(_, _ netip.AddrPort, _ syscall.Conn) (int, error) {
	return 0, fmt.Errorf("%w on %s", errors.ErrUnsupported, runtime.GOOS)
}
