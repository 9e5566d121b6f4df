package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"

	"golang.org/x/sys/unix"
)

// The messages of sock_diag(7).
type (
	diagID struct { // inet_diag_sockid; ports and addresses are in network order
		SourcePort, DestinationPort [2]byte
		Source, Destination         [16]byte
		Interface                   uint32
		Cookie                      [2]uint32
	}
	diagRequest struct { // inet_diag_req_v2
		Header           unix.NlMsghdr
		Family, Protocol uint8
		_                [2]byte
		States           uint32
		ID               diagID
	}
	diagReply struct { // inet_diag_msg
		Header        unix.NlMsghdr
		Family, State uint8
		_             [2]byte
		ID            diagID
		_             [3]uint32
		UID, Inode    uint32
	}
)

// maxReplyBytes has room for a reply with its attributes. The kernel cuts a longer one.
const maxReplyBytes = 1024

// askDiag looks a socket up by its addresses, in constant time. The result may be a listener at local.
func askDiag(local, remote netip.AddrPort) (socket, error) {
	request := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: math.MaxUint32,
		ID: diagID{Cookie: [2]uint32{math.MaxUint32, math.MaxUint32}}} // any cookie
	request.Header = unix.NlMsghdr{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST,
		Len: uint32(binary.Size(request))} //nolint:gosec // G115: a small constant
	if local.Addr().Is4() { // it finds IPv6 sockets with mapped addresses too
		request.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(request.ID.SourcePort[:], local.Port())
	binary.BigEndian.PutUint16(request.ID.DestinationPort[:], remote.Port())
	copy(request.ID.Source[:], local.Addr().AsSlice())
	copy(request.ID.Destination[:], remote.Addr().AsSlice())
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err == nil {
		message, err = exchange(message)
	}
	if err != nil {
		return socket{}, fmt.Errorf("ask sock_diag: %w", err)
	}
	return parseReply(message)
}

// exchange sends a request to the kernel and returns its reply, which is queued before the send returns.
func exchange(request []byte) ([]byte, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(fd) }()
	// A socket that is connected to the kernel takes no messages from processes.
	if err := unix.Connect(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return nil, err
	}
	if _, err := unix.Write(fd, request); err != nil {
		return nil, err
	}
	reply := make([]byte, maxReplyBytes)
	n, err := unix.Read(fd, reply)
	return reply[:max(n, 0)], err
}

func parseReply(message []byte) (socket, error) {
	var reply diagReply
	_, err := binary.Decode(message, binary.NativeEndian, &reply)
	if err != nil || reply.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return socket{}, errors.New("sock_diag reports no socket")
	}
	address := func(ip [16]byte, port [2]byte) netip.AddrPort {
		addr := netip.AddrFrom16(ip).Unmap()
		if reply.Family == unix.AF_INET {
			addr = netip.AddrFrom4([4]byte(ip[:]))
		}
		return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(port[:]))
	}
	id := reply.ID
	return socket{local: address(id.Source, id.SourcePort), remote: address(id.Destination, id.DestinationPort),
		state: reply.State, uid: reply.UID, inode: uint64(reply.Inode)}, nil
}
