//go:build !linux

package rawio

import "net"

// Wrap returns conn.
func Wrap(conn net.Conn) net.Conn { return conn }

// WrapPackets returns conn.
func WrapPackets(conn *net.UDPConn) net.PacketConn { return conn }
