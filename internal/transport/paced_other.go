//go:build !linux

package transport

import "net"

// deliveredBytes returns 0: only on Linux does the draining of the kernel's buffer count as progress.
func deliveredBytes(net.Conn) uint64 { return 0 }

// keepQueuesShort does nothing: only on Linux does a connection choose its congestion control.
func keepQueuesShort(net.Conn) {}
