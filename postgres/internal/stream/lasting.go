package stream

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"path"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// lastingPort is part of the name of the lasting socket. No port is used.
const lastingPort = 1

// lastingSocket returns the host, as libpq names it, of a socket of the relay that has no file. A move leads the
// receiver there, because nobody can remove it. Each receiver that missed the relay would go on to the primary under
// the same name, and two of their senders could count for one node.
func (r *Relay) lastingSocket() (host string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return "", net.ErrClosed
	}
	if r.lasting == nil {
		l, err := net.Listen("unix", pgwire.SocketPath("@"+MemberPrefix+rand.Text(), lastingPort))
		if err != nil {
			return "", fmt.Errorf("open a socket for direct streams: %w", err)
		}
		r.lasting = l
		r.running.Go(func() { r.acceptOwner(l) })
	}
	return path.Dir(r.lasting.Addr().String()), nil
}

// acceptOwner serves only the server's user. Every user can connect to a socket without a file, and the relay leads to
// the primary without a password.
func (r *Relay) acceptOwner(l net.Listener) {
	for {
		c, err := files.Accept(context.Background(), l)
		if err != nil {
			return // closed
		}
		if peer := peerOf(c.(*net.UnixConn)); peer.pid != 0 && peer.uid == r.service.Owner.UID {
			r.take(c.(*net.UnixConn), peer)
		} else {
			_ = c.Close()
		}
	}
}
