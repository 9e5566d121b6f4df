package rawio

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// packets is a UDP socket with raw reads and writes.
type packets struct {
	*net.UDPConn
	raw  syscall.RawConn
	ipv4 bool // otherwise IPv4 addresses are mapped
}

// WrapPackets is Wrap for a UDP socket that is not connected.
func WrapPackets(conn *net.UDPConn) net.PacketConn {
	raw, _ := conn.SyscallConn() // it fails only for a nil connection
	return &packets{conn, raw, len(conn.LocalAddr().(*net.UDPAddr).IP) == net.IPv4len}
}

// address is a sockaddr_in or a sockaddr_in6, whose fields begin at these bytes.
type address [unix.SizeofSockaddrInet6]byte

const portAt, ipv4At, ipv6At, zoneAt = 2, 4, 8, 24

// ReadFrom implements net.PacketConn.
func (c *packets) ReadFrom(p []byte) (int, net.Addr, error) {
	var from address
	var n uintptr
	var errno syscall.Errno
	if len(p) == 0 || c.raw.Read(func(fd uintptr) bool {
		size := uint32(len(from))
		//nolint:gosec // G103: the kernel uses the memory only during the call
		n, _, errno = syscall.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)),
			unix.MSG_DONTWAIT, uintptr(unsafe.Pointer(&from)), uintptr(unsafe.Pointer(&size)))
		return errno != syscall.EAGAIN
	}) != nil || errno == syscall.EINTR {
		return c.UDPConn.ReadFrom(p) // it has the usual errors for a deadline and for Close
	}
	if errno != 0 {
		return 0, nil, &net.OpError{Op: "read", Net: "udp", Source: c.LocalAddr(), Err: os.NewSyscallError("recvfrom", errno)}
	}
	noteReceive(p[:n])
	ip := netip.AddrFrom16([net.IPv6len]byte(from[ipv6At:]))
	if c.ipv4 {
		ip = netip.AddrFrom4([net.IPv4len]byte(from[ipv4At:]))
	} else if zone := binary.NativeEndian.Uint32(from[zoneAt:]); zone != 0 {
		ip = ip.WithZone(strconv.FormatUint(uint64(zone), 10))
	}
	return int(n), net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, binary.BigEndian.Uint16(from[portAt:]))), nil
}

// WriteTo implements net.PacketConn. It leaves zones, full buffers and errors to package net.
func (c *packets) WriteTo(p []byte, addr net.Addr) (int, error) {
	udp, _ := addr.(*net.UDPAddr)
	if len(p) == 0 || udp == nil || udp.Zone != "" || udp.IP.To16() == nil || c.ipv4 && udp.IP.To4() == nil {
		return c.UDPConn.WriteTo(p, addr)
	}
	var to address
	if binary.BigEndian.PutUint16(to[portAt:], udp.AddrPort().Port()); c.ipv4 {
		binary.NativeEndian.PutUint16(to[:], unix.AF_INET)
		copy(to[ipv4At:], udp.IP.To4())
	} else {
		binary.NativeEndian.PutUint16(to[:], unix.AF_INET6)
		copy(to[ipv6At:], udp.IP.To16())
	}
	noteSend(p)
	var errno syscall.Errno
	if c.raw.Write(func(fd uintptr) bool {
		//nolint:gosec // G103: the kernel uses the memory only during the call
		_, _, errno = syscall.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)),
			unix.MSG_DONTWAIT, uintptr(unsafe.Pointer(&to)), uintptr(len(to)))
		return true
	}) != nil || errno != 0 {
		return c.UDPConn.WriteTo(p, addr)
	}
	return len(p), nil
}
