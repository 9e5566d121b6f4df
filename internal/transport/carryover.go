package transport

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A connection of the database must outlast a rotation: a copy would begin again, and PostgreSQL opens no new stream
// until a delayed replica has replayed all its WAL. So both ends prove that they have the other secret too.
//
// The dialing side sends one proof on a connection with alpnCarry, and the accepting side answers with its own or
// closes. A proof is bound to the TLS session of the database's connection and to one side of it. Whoever has only the
// old secret can neither make one nor pass one on. The secret does not decrypt that session.
const (
	alpnCarry  = alpnPrefix + "carry"
	carryLabel = "EXPORTER-aiondb-ha-carry"
)

// carried is what a connection has beyond its handshake.
type carried struct {
	secrets []*credential // that the peer has proven; under Mux.mu

	// Owned by carryOver:
	tried *Identity
	pause time.Duration
	next  time.Time
}

// proof returns what shows that one side of this connection has a secret, or nil.
func (c *peerConn) proof(secret *credential, side string) []byte {
	state := c.ConnectionState()
	exported, err := state.ExportKeyingMaterial(carryLabel, []byte(side), derivedKeySize)
	if err != nil {
		return nil
	}
	mac := hmac.New(sha256.New, secret.message)
	mac.Write(exported)
	return mac.Sum(nil)
}

// takeProof records that the peer has a secret if its proof is right, and reports whether it is.
func (c *peerConn) takeProof(secret *credential, side string, proof []byte) bool {
	if !hmac.Equal(proof, c.proof(secret, side)) {
		return false
	}
	if !c.hasProven(secret) {
		c.mux.mu.Lock()
		defer c.mux.mu.Unlock()
		c.carried.secrets = append(c.carried.secrets, secret)
	}
	return true
}

func (c *peerConn) hasProven(secret *credential) bool {
	c.mux.mu.Lock()
	defer c.mux.mu.Unlock()
	return slices.ContainsFunc(c.carried.secrets, func(has *credential) bool { return has.public.Equal(secret.public) })
}

// databaseConns returns the database's connections that this node has dialed, or those that it has accepted.
func (m *Mux) databaseConns(dialed bool) (all []*peerConn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, open := range m.conns {
		if c := open.peer; c != nil && c.proto == ALPNWAL && (c.dialed != "") == dialed {
			all = append(all, c)
		}
	}
	return all
}

// carryOver exchanges the proofs for dialed connections while this node accepts several secrets.
func (m *Mux) carryOver() {
	for {
		var again <-chan time.Time
		if id := m.Identity(); len(id.accepted) > 1 {
			var all sync.WaitGroup
			for _, c := range m.databaseConns(true) {
				all.Go(func() { c.carryTo(id) })
			}
			all.Wait()
			again = time.After(pace.PollSlow)
		}
		select {
		case <-again:
		case <-m.renewed:
		case <-m.ctx.Done():
			return
		}
	}
}

// carryTo exchanges the missing proofs if that is due. The peer may lack a secret, or be of an earlier release.
func (c *peerConn) carryTo(id *Identity) {
	if c.carried.tried != id {
		c.carried.tried, c.carried.pause = id, 0
	} else if time.Now().Before(c.carried.next) {
		return
	}
	for i := range id.accepted {
		if secret := &id.accepted[i]; !c.hasProven(secret) {
			c.exchangeProofs(secret)
		}
	}
	c.carried.pause = pace.RetrySlow.After(c.carried.pause)
	c.carried.next = time.Now().Add(c.carried.pause)
}

func (c *peerConn) exchangeProofs(secret *credential) {
	ctx, cancel := context.WithTimeout(c.mux.ctx, c.mux.distance(protocol.NoNode).Work())
	defer cancel()
	conn, err := c.mux.Dial(ctx, c.dialed, alpnCarry)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, _ = conn.Write(c.proof(secret, labelDialer)) // the read fails too
	answer := make([]byte, sha256.Size)
	if _, err := io.ReadFull(conn, answer); err == nil {
		c.takeProof(secret, labelAcceptor, answer)
	}
}

// answerProofs serves alpnCarry until the listener is closed.
func (m *Mux) answerProofs(l net.Listener) {
	for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
		m.wg.Go(func() { m.answerProof(conn) })
	}
}

func (m *Mux) answerProof(conn net.Conn) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(pace.Far.Work()))
	proof := make([]byte, sha256.Size)
	if _, err := io.ReadFull(conn, proof); err != nil {
		return
	}
	id := m.Identity()
	for _, c := range m.databaseConns(false) {
		for i := range id.accepted {
			if c.takeProof(&id.accepted[i], labelDialer, proof) {
				_, _ = conn.Write(c.proof(&id.accepted[i], labelAcceptor)) // the peer tries again
				return
			}
		}
	}
}
