//go:build !linux

package transport

import "net"

// deliveredBytes returns 0: only on Linux does the draining of the kernel's buffer count as progress.
func deliveredBytes(net.Conn) uint64 { return 0 }
