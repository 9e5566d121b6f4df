package transport

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/aiondb/aiondb-ha/protocol"
)

// A client proves with its very first packet, before the server has computed or
// sent anything, that it has the cluster secret. This is called the knock. It is in
// the server name of the TLS ClientHello:
//
//	hex(nonce, 16 random bytes) "." hex(HMAC-SHA256(knock key, nonce + node), 16 bytes) "." hex(node, 8 bytes)
//
// node is the ID of the wanted node, 0 for any. Another node refuses the connection: after a
// change of addresses, its answers would otherwise count as those of the wanted node.
//
// A client without the secret costs the server one parsed ClientHello and an HMAC
// per accepted secret, and receives no answer. The knock does not replace the
// authentication by certificates that follows. An eavesdropper can repeat a knock
// whose nonce is no longer remembered, and then fails in the handshake.
const (
	knockPart = 16 // bytes
	nodePart  = 8
	knockText = 2*(2*knockPart+nodePart) + 2
)

// alpnKnock, offered beside ALPNMessage, asks the server only to confirm the knock. That shows that new connections
// get through, for a third of the cost of a handshake. Earlier releases ignore it, and complete the handshake.
const alpnKnock = alpnPrefix + "knock"

type knock struct {
	nonce, mac [knockPart]byte
	node       protocol.NodeID
}

// Reasons to close a connection before the handshake. They are not exported.
var (
	errStranger    = errors.New("no knock")
	errOtherSecret = errors.New("a knock with another secret")
	errRepeated    = errors.New("a repeated knock")
	errCrowded     = errors.New("too many handshakes")
	errOtherNode   = errors.New("a knock for another node")
	errOnlyKnock   = errors.New("a knock that asks for no connection") // no failure; see alpnKnock
)

func (c *credential) knockMAC(k knock) []byte {
	h := hmac.New(sha256.New, c.knock)
	h.Write(k.nonce[:])
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(k.node)))
	return h.Sum(nil)[:knockPart]
}

// newKnock returns the text of a new knock for node.
func (c *credential) newKnock(node protocol.NodeID) string {
	k := knock{node: node}
	_, _ = rand.Read(k.nonce[:]) // never fails: crypto/rand ends the process instead
	copy(k.mac[:], c.knockMAC(k))
	return k.String()
}

func (k knock) String() string { return fmt.Sprintf("%x.%x.%016x", k.nonce, k.mac, uint64(k.node)) }

// parseKnock parses a server name; false if it is not a knock.
func parseKnock(name string) (k knock, ok bool) {
	parts := strings.Split(name, ".")
	if len(name) != knockText || len(parts) != 3 || len(parts[0]) != 2*knockPart || len(parts[1]) != 2*knockPart {
		return k, false
	}
	var node [nodePart]byte
	for i, out := range [][]byte{k.nonce[:], k.mac[:], node[:]} {
		if _, err := hex.Decode(out, []byte(parts[i])); err != nil {
			return k, false
		}
	}
	k.node = protocol.NodeID(binary.BigEndian.Uint64(node[:]))
	return k, true
}

// knocked returns the accepted credential that a knock was made with, nil if there
// is none. It compares all of them in constant time.
func (id *Identity) knocked(k knock) *credential {
	var found *credential
	for i := range id.accepted {
		if hmac.Equal(id.accepted[i].knockMAC(k), k.mac[:]) {
			found = &id.accepted[i]
		}
	}
	return found
}

// maxNonces is half the number of knocks that are remembered.
const maxNonces = 4096

// nonces remembers at least the last maxNonces knocks. It is safe for concurrent
// use.
type nonces struct {
	mu       sync.Mutex
	new, old map[[knockPart]byte]struct{}
}

// first reports whether a nonce is new, and remembers it.
func (n *nonces) first(nonce [knockPart]byte) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, ok := n.new[nonce]; ok {
		return false
	}
	if _, ok := n.old[nonce]; ok {
		return false
	}
	if n.new == nil || len(n.new) >= maxNonces {
		n.old, n.new = n.new, make(map[[knockPart]byte]struct{})
	}
	n.new[nonce] = struct{}{}
	return true
}

// maxBeforeKnock bounds what is read from a connection before its knock, in bytes.
// It is several times the size of our ClientHello.
const maxBeforeKnock = 8 << 10

// muteConn is an accepted connection that sends nothing until the client has
// knocked, so that TLS errors do not reach unknown clients. It also reads only a
// limited amount before that.
type muteConn struct {
	net.Conn
	tcp  *net.TCPConn
	open atomic.Bool
	read int // bytes before the knock
}

// Read reads at most maxBeforeKnock bytes before the knock.
func (c *muteConn) Read(p []byte) (int, error) {
	if c.open.Load() {
		return c.Conn.Read(p)
	}
	if c.read >= maxBeforeKnock {
		return 0, errStranger
	}
	n, err := c.Conn.Read(p[:min(len(p), maxBeforeKnock-c.read)])
	c.read += n
	return n, err
}

// Write discards data before the knock.
func (c *muteConn) Write(p []byte) (int, error) {
	if !c.open.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// SyscallConn implements syscall.Conn; see onSocket.
func (c *muteConn) SyscallConn() (syscall.RawConn, error) { return c.tcp.SyscallConn() }

// Fatal TLS alerts (RFC 8446, section 6), which are sent unencrypted.
var (
	accessDenied     = []byte{21, 3, 3, 0, 2, 2, 49}  // to a node with another secret
	noRenegotiation  = []byte{21, 3, 3, 0, 2, 2, 100} // to a node that has only knocked
	unrecognizedName = []byte{21, 3, 3, 0, 2, 2, 112} // to a node that wants another node
)
