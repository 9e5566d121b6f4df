package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The server answers a probe without reading a request:
//
//	version u8 | node_id u64 LE | instance (16 random bytes) | cluster (text, up to the end; may be empty)
//
// If the client can read it, both sides accept each other's secret.
const (
	probeVersion = 1
	instanceSize = 16
	probeSize    = 1 + 8 + instanceSize

	// maxProbes bounds the addresses that are probed at the same time.
	maxProbes = 16
)

// PeerReport has the results of CheckPeers, each list in the given order.
type PeerReport struct {
	Accepted    []string                   // nodes of this cluster
	Rejected    []string                   // nodes with another secret, or with certificates that do not match ours
	Unreachable []string                   // no node, or no answer in time
	Self        []string                   // this node; not in Accepted
	Nodes       map[string]protocol.NodeID // IDs of those in Accepted and Self; 0 while a node starts
	RoundTrips  map[string]time.Duration   // to those in Accepted
	Errors      map[string]error           // reasons for Rejected and Unreachable
}

// CheckPeers probes every address once and reports the results. It probes in
// parallel, within ctx and the time for a handshake each. Nodes that have not
// started are unreachable.
func CheckPeers(ctx context.Context, m *Mux, addrs []string) PeerReport {
	type result struct {
		probed
		err error
	}
	results := make([]result, len(addrs))
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxProbes)
	for i, addr := range addrs {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			r := &results[i]
			r.probed, r.err = m.probe(ctx, addr)
		})
	}
	wg.Wait()
	report := PeerReport{Nodes: make(map[string]protocol.NodeID), Errors: make(map[string]error),
		RoundTrips: make(map[string]time.Duration)}
	for i, addr := range addrs {
		switch r := results[i]; {
		case errors.Is(r.err, ErrWrongSecret), errors.Is(r.err, ErrCertificate):
			report.Rejected = append(report.Rejected, addr)
			report.Errors[addr] = r.err
		case r.err != nil:
			report.Unreachable = append(report.Unreachable, addr)
			report.Errors[addr] = r.err
		case r.self:
			report.Self = append(report.Self, addr)
			report.Nodes[addr] = r.node
		default:
			report.Accepted = append(report.Accepted, addr)
			report.Nodes[addr], report.RoundTrips[addr] = r.node, r.trip
		}
	}
	return report
}

// probed is the answer to a probe.
type probed struct {
	node    protocol.NodeID
	self    bool
	cluster string
	trip    time.Duration
}

// probe asks for the node ID at an address.
func (m *Mux) probe(ctx context.Context, addr string) (probed, error) {
	ctx, cancel := context.WithTimeout(ctx, m.distance(protocol.NoNode).Work())
	defer cancel()
	conn, err := m.Dial(ctx, addr, ALPNProbe)
	if err != nil {
		return probed{}, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })()
	var answer [probeSize]byte
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		if ctx.Err() != nil && !errors.Is(err, ErrWrongSecret) && !errors.Is(err, ErrCertificate) {
			err = fmt.Errorf("probe %s: no answer: %w", addr, context.Cause(ctx))
		}
		return probed{}, err
	}
	if answer[0] != probeVersion {
		return probed{}, fmt.Errorf("probe %s: the answer has version %d, want %d: install the same release on all nodes",
			addr, answer[0], probeVersion)
	}
	cluster, _ := io.ReadAll(io.LimitReader(conn, maxClusterLen)) // the connection ends without a TLS alert
	node := protocol.NodeID(binary.LittleEndian.Uint64(answer[1:9]))
	self := bytes.Equal(answer[9:], m.instance[:])
	return probed{node, self, validCluster(string(cluster)), conn.(*peerConn).trip}, nil
}

// answerProbes answers each connection and closes it.
func (m *Mux) answerProbes(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		var answer [probeSize]byte
		answer[0] = probeVersion
		binary.LittleEndian.PutUint64(answer[1:9], m.node.Load())
		copy(answer[9:], m.instance[:])
		// The answer fits into any socket buffer. The deadline is for a peer that
		// has closed its window.
		_ = conn.SetWriteDeadline(time.Now().Add(pace.Near.Work()))
		_, _ = conn.Write(append(answer[:], m.ownCluster()...))
		_ = conn.Close()
	}
}
