package peer

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"strconv"
	"strings"
)

// searchTables looks for a socket in the lists of /proc, which takes longer the more sockets there are.
func searchTables(local, remote netip.AddrPort) (socket, error) {
	s, err := searchTable("/proc/net/tcp", local, remote)
	if !errors.Is(err, ErrNotFound) {
		return s, err
	}
	if s, err = searchTable("/proc/net/tcp6", local, remote); errors.Is(err, fs.ErrNotExist) { // a kernel without IPv6
		err = ErrNotFound
	}
	return s, err
}

func searchTable(path string, local, remote netip.AddrPort) (socket, error) {
	f, err := os.Open(path) //nolint:gosec // G304: one of two constants
	if err != nil {
		return socket{}, err
	}
	defer func() { _ = f.Close() }()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if s, ok := parseRow(lines.Text()); ok && s.connects(local, remote) {
			return s, nil
		}
	}
	if err := lines.Err(); err != nil {
		return socket{}, fmt.Errorf("read %s: %w", path, err)
	}
	return socket{}, ErrNotFound
}

// parseRow reads a line of /proc/net/tcp or tcp6. It reports false for the heading.
func parseRow(line string) (socket, bool) {
	const localColumn, remoteColumn, stateColumn, uidColumn, inodeColumn = 1, 2, 3, 7, 9
	columns := strings.Fields(line)
	if len(columns) <= inodeColumn {
		return socket{}, false
	}
	local, remote := parseAddress(columns[localColumn]), parseAddress(columns[remoteColumn])
	state, badState := strconv.ParseUint(columns[stateColumn], 16, 8)
	uid, badUID := strconv.ParseUint(columns[uidColumn], 10, 32)
	inode, badInode := strconv.ParseUint(columns[inodeColumn], 10, 64)
	return socket{local: local, remote: remote, state: uint8(state), uid: uint32(uid), inode: inode},
		local.IsValid() && remote.IsValid() && errors.Join(badState, badUID, badInode) == nil
}

// parseAddress reads ADDRESS:PORT in hexadecimal, or returns the zero value. The kernel prints each four bytes of the
// address as a number in the machine's byte order.
func parseAddress(text string) netip.AddrPort {
	const wordBytes = 4
	host, portText, _ := strings.Cut(text, ":")
	ip, badHost := hex.DecodeString(host)
	port, badPort := strconv.ParseUint(portText, 16, 16)
	if badHost != nil || badPort != nil {
		return netip.AddrPort{}
	}
	for word := ip; len(word) >= wordBytes; word = word[wordBytes:] {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	addr, _ := netip.AddrFromSlice(ip) // invalid for another length
	return netip.AddrPortFrom(addr.Unmap(), uint16(port))
}
