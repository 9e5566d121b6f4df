package peer

import (
	"cmp"
	"errors"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Supported is true where User can name a user. Elsewhere even the owners of a node need a token.
const Supported = true

// socket is what the kernel reports about a TCP socket.
type socket struct {
	local, remote netip.AddrPort
	state         uint8
	uid           uint32
	inode         uint64 // 0 if no process holds the socket
}

// User returns the ID of the user who owns the socket that is connected from client to server. accepted is the
// server's end, or nil if the caller does not have it.
func User(client, server netip.AddrPort, accepted syscall.Conn) (int, error) {
	client, server = plain(client), plain(server)
	s, err := askDiag(client, server)
	if err != nil { // a kernel without sock_diag answers like one without the socket
		s, err = searchTables(client, server)
	}
	switch {
	case err != nil:
		return 0, err
	case !s.connects(client, server):
		return 0, ErrNotFound
	case accepted != nil && !connected(accepted):
		// After a reset, another user's connection can have the same addresses. So this check comes last.
		return 0, ErrNotFound
	case ambiguous(s.uid, os.ReadFile):
		return 0, errors.New("the node's user namespace may not have the client's user")
	}
	return int(s.uid), nil
}

// connects reports whether a process holds s as its end of this connection. The kernel reports a closed socket as
// root's, and answers with a listener on the client's port if the connection is gone.
func (s socket) connects(client, server netip.AddrPort) bool {
	open := s.state == unix.BPF_TCP_ESTABLISHED || s.state == unix.BPF_TCP_FIN_WAIT1 || s.state == unix.BPF_TCP_FIN_WAIT2
	return open && s.inode != 0 && s.local == client && s.remote == server
}

// connected reports whether a socket still has its peer.
func connected(conn syscall.Conn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	var lost error
	err = raw.Control(func(fd uintptr) { _, lost = unix.Getpeername(int(fd)) })
	return err == nil && lost == nil
}

// ambiguous reports whether uid may stand for any user that the user namespace of this process does not map.
func ambiguous(uid uint32, read func(string) ([]byte, error)) bool {
	const usualOverflow, allUsers = "65534", "4294967295"
	overflow, _ := read("/proc/sys/kernel/overflowuid")
	if strconv.FormatUint(uint64(uid), 10) != cmp.Or(strings.TrimSpace(string(overflow)), usualOverflow) {
		return false
	}
	mapping, _ := read("/proc/self/uid_map") // without it, the doubt remains
	return !slices.Equal(strings.Fields(string(mapping)), []string{"0", "0", allUsers})
}

// plain returns an address without a zone, and an IPv4 address in its own form.
func plain(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}
