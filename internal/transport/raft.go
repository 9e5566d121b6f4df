package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxRaftPeers bounds the nodes whose Raft messages are accepted.
const maxRaftPeers = 64

// raftTrips is how many round trips a dial or a message gets besides RaftConfig.Timeout.
const raftTrips = 4

// RaftConfig configures a RaftTransport.
type RaftConfig struct {
	// Advertise is this node's own address for Raft, host:port.
	Advertise   string
	Lookup      Lookup // called for every connection
	Logger      hclog.Logger
	MaxPool     int           // idle connections kept for each peer
	MaxInFlight int           // AppendEntries requests in a pipeline
	Timeout     time.Duration // for connecting, and for a message that makes no progress; see raftTrips
}

// RaftTransport is the hashicorp/raft transport over the HA port. If nodes have
// certificates, it connects only to the intended node, and accepts messages only
// from the node that they name as their sender. So a compromised node cannot vote
// or append entries as another one. raft.NetworkTransport does not reveal the
// connection of a message, so RaftTransport uses a separate one for each peer.
type RaftTransport struct {
	*raft.NetworkTransport // for dialing, and for peers without a certificate

	mux       *Mux
	listener  net.Listener
	config    RaftConfig
	spareIdle time.Duration // see DialSpares; shorter in tests
	consumer  chan raft.RPC
	life      context.Context // ends with Close
	end       context.CancelFunc
	wg        sync.WaitGroup

	mu     sync.Mutex
	closed bool
	byPeer map[protocol.NodeID]*peerRaft
	spares map[protocol.NodeID][]*spare
}

// peerRaft accepts the connections of one peer.
type peerRaft struct {
	layer     *raftLayer
	transport *raft.NetworkTransport
}

// NewRaftTransport starts to accept Raft's connections. The caller closes it before
// the Mux.
func NewRaftTransport(m *Mux, config RaftConfig) *RaftTransport {
	t := &RaftTransport{
		mux: m, listener: m.Stream(ALPNRaft), config: config, spareIdle: clientIdle,
		consumer: make(chan raft.RPC),
		byPeer:   make(map[protocol.NodeID]*peerRaft), spares: make(map[protocol.NodeID][]*spare),
	}
	t.life, t.end = context.WithCancel(context.Background())
	t.NetworkTransport = t.listen(protocol.NoNode).transport
	t.wg.Go(t.accept)
	return t
}

// listen returns the peerRaft of a peer, and creates it if necessary; nil if there are
// too many or the transport is closed.
func (t *RaftTransport) listen(node protocol.NodeID) *peerRaft {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.byPeer[node]; e != nil {
		return e
	}
	if t.closed || len(t.byPeer) > maxRaftPeers {
		return nil
	}
	layer := &raftLayer{t: t, queue: make(chan net.Conn), done: make(chan struct{})}
	e := &peerRaft{layer: layer, transport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: raftAddresses{t.config.Lookup},
		Logger:                t.config.Logger, Stream: layer,
		MaxPool: t.config.MaxPool, MaxRPCsInFlight: t.config.MaxInFlight, Timeout: t.config.Timeout,
	})}
	t.byPeer[node] = e
	t.wg.Go(func() { t.pass(node, e.transport.Consumer()) })
	return e
}

// accept passes each connection to the peerRaft of its peer.
func (t *RaftTransport) accept() {
	for {
		c, err := t.listener.Accept()
		if err != nil {
			return
		}
		e := t.listen(c.(*peerConn).PeerNode())
		if e == nil {
			_ = c.Close()
			continue
		}
		select {
		case e.layer.queue <- c:
		case <-t.life.Done():
			_ = c.Close()
			return
		}
	}
}

// pass delivers the messages of one peer and rejects those that name another
// sender.
func (t *RaftTransport) pass(node protocol.NodeID, incoming <-chan raft.RPC) {
	for {
		select {
		case rpc := <-incoming:
			if err := checkRaftSender(node, rpc); err != nil {
				if t.mux.quiet.Allow("raft " + node.String()) {
					t.mux.logger.Error("raft message rejected", "error", err)
				}
				if rpc.Reader != nil { // skip its data, so that it is not parsed as the next message
					_, _ = io.Copy(io.Discard, rpc.Reader)
				}
				rpc.Respond(nil, err)
				continue
			}
			select {
			case t.consumer <- rpc:
			case <-t.life.Done():
				return
			}
		case <-t.life.Done():
			return
		}
	}
}

// checkRaftSender rejects a message that names another sender than the peer's
// certificate.
func checkRaftSender(node protocol.NodeID, rpc raft.RPC) error {
	if node == protocol.NoNode {
		return nil
	}
	m, ok := rpc.Command.(raft.WithRPCHeader)
	if !ok {
		return fmt.Errorf("a raft message of type %T does not name its sender", rpc.Command)
	}
	if id := string(m.GetRPCHeader().ID); id != node.String() {
		return fmt.Errorf("node %d sent a raft message as node %q", node, id)
	}
	return nil
}

// afresh makes a call, and repeats it while the connection was closed. A restart of the peer or the withdrawal of a
// secret closes all idle connections, and a candidate that loses a vote for that may have to wait for an election
// timeout. Raft accepts a message that arrives twice.
func (t *RaftTransport) afresh(call func() error) error {
	for range t.config.MaxPool {
		err := call()
		if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) &&
			(!errors.Is(err, net.ErrClosed) || t.life.Err() != nil) &&
			!errors.Is(err, syscall.ETIMEDOUT) { // the keepalives of an idle connection had no answer
			return err
		}
	}
	return call()
}

// AppendEntries implements raft.Transport.
func (t *RaftTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	return t.afresh(func() error { return t.NetworkTransport.AppendEntries(id, target, args, resp) })
}

// RequestVote implements raft.Transport.
func (t *RaftTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	return t.afresh(func() error { return t.NetworkTransport.RequestVote(id, target, args, resp) })
}

// RequestPreVote implements raft.WithPreVote.
func (t *RaftTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.afresh(func() error { return t.NetworkTransport.RequestPreVote(id, target, args, resp) })
}

// TimeoutNow implements raft.Transport.
func (t *RaftTransport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse) error {
	return t.afresh(func() error { return t.NetworkTransport.TimeoutNow(id, target, args, resp) })
}

// Consumer returns the messages of all peers.
func (t *RaftTransport) Consumer() <-chan raft.RPC { return t.consumer }

// SetHeartbeatHandler does nothing: the handler would receive messages whose sender
// has not been checked.
func (t *RaftTransport) SetHeartbeatHandler(func(raft.RPC)) {}

// Close stops accepting and closes all Raft connections, dialed and accepted. A
// NetworkTransport leaves accepted ones open, with a goroutine each. Further calls
// do nothing.
func (t *RaftTransport) Close() error {
	t.mu.Lock()
	first := !t.closed
	t.closed = true
	byPeer := t.byPeer
	t.mu.Unlock()
	var errs []error
	if first {
		t.end()
		errs = append(errs, t.listener.Close())
		for _, e := range byPeer {
			errs = append(errs, e.transport.Close())
		}
	}
	t.mux.closeConns(ALPNRaft)
	t.wg.Wait()
	return errors.Join(errs...)
}

// raftLayer is the HA port as the stream layer of one NetworkTransport.
type raftLayer struct {
	t     *RaftTransport
	queue chan net.Conn
	done  chan struct{}
	once  sync.Once
}

// Accept returns the next connection of the layer's peer.
func (l *raftLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Close ends Accept.
func (l *raftLayer) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Addr returns the advertised address.
func (l *raftLayer) Addr() net.Addr { return raftAddr(l.t.config.Advertise) }

// raftAddr is an advertised address, which need not be resolvable.
type raftAddr string

func (raftAddr) Network() string  { return "tcp" }
func (a raftAddr) String() string { return string(a) }

// raftAddresses adds the node to the addresses that Raft dials: "ID@host:port".
type raftAddresses struct{ lookup Lookup }

// ServerAddr implements raft.ServerAddressProvider.
func (a raftAddresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	node, err := protocol.ParseNodeID(string(id))
	if err != nil {
		return "", err
	}
	addrs := a.lookup(node)
	if len(addrs) == 0 {
		return "", fmt.Errorf("the address of node %s is unknown", id)
	}
	return raft.ServerAddress(node.String() + "@" + addrs[0]), nil
}

// Dial connects to the Raft port of another node, at any of its addresses. It rejects an
// address without a node ID. Raft uses such an address if ServerAddr fails, and any node
// could answer there.
func (l *raftLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if timeout <= 0 {
		timeout = pace.Near.Work()
	}
	id, _, named := strings.Cut(string(address), "@")
	if !named {
		return nil, fmt.Errorf("raft address %q names no node", address)
	}
	node, err := protocol.ParseNodeID(id)
	if err != nil {
		return nil, err
	}
	slack := func() time.Duration { return raftTrips * time.Duration(l.t.mux.distance(node)) }
	addrs := l.t.config.Lookup(node)
	if conn := l.t.useSpare(node, addrs); conn != nil {
		return conn.paced(slack), nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout+slack())
	defer cancel()
	conn, err := l.t.mux.DialNode(ctx, node, addrs, ALPNRaft)
	if err != nil {
		return nil, err
	}
	return conn.(*peerConn).paced(slack), nil
}
