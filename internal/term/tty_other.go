//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package term

import (
	"context"
	"io"
)

// ReadKeys reads nothing on this system.
func ReadKeys(context.Context, io.Reader, func([]byte)) {}

// isTerminal always returns false, so there are no colours on this system.
func isTerminal(uintptr) bool { return false }
