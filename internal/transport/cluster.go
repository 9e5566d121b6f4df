package transport

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Two clusters may have the same secret and addresses, for example if one was built in place of the other. So a
// client names its cluster as a second protocol of the handshake, which no server selects and older versions
// ignore. A server of another cluster refuses everything but probes, whose answer ends with its own cluster.
const (
	clusterPrefix = "cluster/"
	maxClusterLen = 64 // hexadecimal digits
)

var errOtherCluster = errors.New("a node of another cluster")

// OtherClusterError reports that the node at an address belongs to another cluster.
type OtherClusterError struct {
	Addr       string
	Own, Other string // identities of the clusters
}

// Error returns the text.
func (e *OtherClusterError) Error() string {
	return fmt.Sprintf("the node at %s belongs to another cluster, %s, and this node to %s", e.Addr, e.Other, e.Own)
}

// OtherCluster returns the identity of that node's cluster.
func (e *OtherClusterError) OtherCluster() string { return e.Other }

// SetCluster sets the identity of this node's cluster, in hexadecimal digits, and closes the connections that
// nodes of other clusters have made. Without one, the port accepts every cluster.
func (m *Mux) SetCluster(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cluster.Store(validCluster(id))
	for c, open := range m.conns {
		if open.peer != nil && m.foreign(open.peer.cluster) {
			_ = c.Close() // its owner gets an error and closes it again
		}
	}
}

// Expected reports whether a member of any cluster has connected to this node by its ID.
func (m *Mux) Expected() bool { return m.expected.Load() }

// Twin reports whether another process with the ID and the cluster of this node answers at addr.
func (m *Mux) Twin(ctx context.Context, addr string) bool {
	found, err := m.probe(ctx, addr)
	return err == nil && !found.self && found.node == protocol.NodeID(m.node.Load()) && found.cluster == m.ownCluster()
}

func (m *Mux) ownCluster() string {
	id, _ := m.cluster.Load().(string)
	return id
}

// foreign reports whether a peer's cluster is known to be another one.
func (m *Mux) foreign(cluster string) bool {
	own := m.ownCluster()
	return own != "" && cluster != "" && cluster != own
}

// offered returns the protocols of a client's handshake.
func (m *Mux) offered(proto string) []string {
	if own := m.ownCluster(); own != "" && proto != ALPNProbe {
		return []string{proto, clusterPrefix + own}
	}
	return []string{proto}
}

// clusterOf returns the cluster that a client has named, "" if there is none.
func clusterOf(asked []string) string {
	for _, proto := range asked {
		if id, is := strings.CutPrefix(proto, clusterPrefix); is {
			return validCluster(id)
		}
	}
	return ""
}

// validCluster returns id, or "" if it is no identity of a cluster.
func validCluster(id string) string {
	if _, err := hex.DecodeString(id); err != nil || len(id) > maxClusterLen {
		return ""
	}
	return id
}

// refusal explains why the node at addr has refused a knock for the node want.
func (m *Mux) refusal(ctx context.Context, addr string, want protocol.NodeID) error {
	found, _ := m.probe(ctx, addr) // zero if it fails
	if m.foreign(found.cluster) {
		return &OtherClusterError{Addr: addr, Own: m.ownCluster(), Other: found.cluster}
	}
	return &WrongNodeError{Addr: addr, Want: want, Got: found.node}
}
