package transport

import (
	"io"
	"net"
	"testing"
)

// databaseConn returns both ends of a connection.
func databaseConn(t *testing.T, from, to *Mux) (dialed, accepted *peerConn) {
	l := to.Stream(ALPNWAL)
	defer l.Close()
	near, err := from.Dial(t.Context(), to.Addr().String(), ALPNWAL)
	var far net.Conn
	if err == nil {
		far, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	return near.(*peerConn), far.(*peerConn)
}

func carries(from, to net.Conn) bool {
	_, err := from.Write([]byte{1})
	if err == nil {
		_, err = io.ReadFull(to, make([]byte, 1))
	}
	return err == nil
}

func TestDatabaseConnectionOutlastsARotation(t *testing.T) {
	noLeaks(t)
	old, both, last := identity(t, "old"), identity(t, "old", "new"), identity(t, "new")
	a, b, removed, next := open(t, old, nil), open(t, old, nil), open(t, old, nil), &last.accepted[0]
	near, far := databaseConn(t, a, b)
	toRemoved, atRemoved := databaseConn(t, a, removed)
	fromRemoved, atB := databaseConn(t, removed, b)
	b.Renew(both)
	a.Renew(both)
	eventually(t, "the proofs", func() bool { return near.hasProven(next) })
	fromRemoved.exchangeProofs(&old.accepted[0])
	if toRemoved.takeProof(next, labelAcceptor, toRemoved.proof(next, labelDialer)) ||
		atB.takeProof(next, labelDialer, toRemoved.proof(next, labelDialer)) {
		t.Error("a proof counts for the other side, or for another connection")
	}
	a.Renew(last)
	b.Renew(last)
	if !carries(near, far) || !carries(far, near) {
		t.Error("the connection between two members has ended")
	}
	if carries(toRemoved, atRemoved) || carries(atB, fromRemoved) {
		t.Error("a node without the new secret has kept its connection")
	}
	ca := newCA(t, "one")
	if b.Renew(certified(t, "new", ca.Cert, nodePair(t, ca, 2))); carries(far, near) {
		t.Error("a proof has replaced the check of the certificate")
	}
}
