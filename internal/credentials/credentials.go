// Package credentials manages the secrets, certificates and tokens of a node, and
// replaces them while the node runs.
//
// A [Set] is one reading of the cluster secrets, the node's certificate and the API
// tokens. A [Keeper] asks for a new Set every second, checks it, and hands it to the HA
// port, to gossip and to the API. An [APICertificate] is the TLS certificate of the HTTP
// API, from files or issued by the node. Clients use [DeriveTokens] and [NewAuthority] to
// derive their token and the API's CA from the cluster secret.
//
// docs/operate/security.md describes the procedure for operators.
package credentials

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Set is all credentials of a node at one moment. The root package's Credentials
// has the same fields and documents them.
type Set struct {
	Secret       protocol.Secret
	OtherSecrets []protocol.Secret
	CA           []byte
	Certificate  []byte
	Key          protocol.Secret
	API          Tokens
}

// Secrets returns the cluster secrets, the one used for sending first.
func (s Set) Secrets() [][]byte {
	all := [][]byte{s.Secret.Bytes()}
	for _, other := range s.OtherSecrets {
		all = append(all, other.Bytes())
	}
	return all
}

// Check calls fault for everything that is wrong with s, with the name of the field
// (Secret, OtherSecrets[0], API.Admin) and the reason. It does not parse the
// certificates; Identity does. No reason contains a secret.
func (s Set) Check(fault func(field string, err error)) {
	s.checkKeys(fault)
	s.API.check(s.Secrets(), fault)
}

// checkKeys is Check without the API tokens.
func (s Set) checkKeys(fault func(field string, err error)) {
	short := func(field string, secret protocol.Secret) {
		if n := secret.Len(); n < protocol.MinSecretLen {
			fault(field, fmt.Errorf("the cluster secret has %d bytes and needs at least %d: make one with `aiondb-ha token`",
				n, protocol.MinSecretLen))
		}
	}
	if s.Secret.Len() == 0 {
		fault("Secret",
			errors.New("the cluster secret is missing: make one with `aiondb-ha token -o FILE` and give it to all nodes"))
	} else {
		short("Secret", s.Secret)
	}
	for i, other := range s.OtherSecrets {
		short(fmt.Sprintf("OtherSecrets[%d]", i), other)
	}
	if set := []bool{len(s.CA) > 0, len(s.Certificate) > 0, s.Key.Len() > 0}; set[0] != set[1] || set[1] != set[2] {
		for i, field := range []string{"CA", "Certificate", "Key"} {
			if !set[i] {
				fault(field, errors.New("missing: set the CA, the certificate and its key, or none of them"))
			}
		}
	}
}

// Identity checks the secrets and certificates in s, and derives the identity of a node on
// the HA port.
func (s Set) Identity(node protocol.NodeID) (*transport.Identity, error) {
	var faults []error
	s.checkKeys(func(field string, err error) { faults = append(faults, fmt.Errorf("%s: %w", field, err)) })
	if len(faults) > 0 {
		return nil, errors.Join(faults...)
	}
	id, err := transport.NewIdentity(s.Secrets()...)
	if err != nil || len(s.CA) == 0 {
		return id, err
	}
	if id, err = id.WithCertificates(s.CA, s.Certificate, s.Key.Bytes()); err != nil {
		return nil, err
	}
	if named := id.Certificate().Node; named != node {
		return nil, fmt.Errorf("the certificate is for node %d, and this is node %d: give this node its own certificate",
			named, node)
	}
	return id, nil
}

// digest identifies the content of a Set, so that two sets can be compared without
// keeping the secrets.
type digest struct{ keys, tokens [sha256.Size]byte }

func (s Set) digest() (d digest) {
	h := sha256.New()
	add := func(b []byte) {
		h.Write(binary.LittleEndian.AppendUint64(nil, uint64(len(b))))
		h.Write(b)
	}
	list := func(secrets []protocol.Secret) {
		h.Write(binary.LittleEndian.AppendUint64(nil, uint64(len(secrets))))
		for _, s := range secrets {
			add(s.Bytes())
		}
	}
	add(s.Secret.Bytes())
	list(s.OtherSecrets)
	add(s.CA)
	add(s.Certificate)
	add(s.Key.Bytes())
	d.keys = [sha256.Size]byte(h.Sum(nil))
	h.Reset()
	list(s.API.Admin)
	list(s.API.Read)
	if s.API.Required {
		h.Write([]byte{1})
	}
	d.tokens = [sha256.Size]byte(h.Sum(nil))
	return d
}
