package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// holdLimit is how long a connection waits for a server that starts as primary. Its node gives up a little later.
var holdLimit = pace.Near.Answer() * 3 / 4

// Usher connects other nodes to the server of this one.
//
// It gives WAL receivers the names that count in the write quorum. Both the names and the quorum are
// then the primary's own matter, so nodes of different releases work together.
type Usher struct {
	host     Host
	listener net.Listener
	cancel   context.CancelFunc
	running  sync.WaitGroup
	sent     atomic.Int64

	mu       sync.Mutex
	senders  map[string]*seat  // by the name of the receiver
	direct   map[string]string // the last name that each receiver has got for a direct stream
	turn     decide.Absence    // the last one that was given
	turnEnds time.Time

	granting sync.Mutex // held from a look at the server until the decision about the turn is noted
}

// seat is the place of one node in the write quorum.
type seat struct {
	node net.Conn
	free chan struct{} // closed when the WAL sender has ended

	direct string // the name of a direct stream; "": the stream goes through node
	beats  chan Beat
}

// Host is what an usher needs from its node.
type Host struct {
	// Ready reports whether the server accepts connections.
	Ready func() bool
	// Starting reports whether the server is being started as primary. Nil: never.
	Starting func() bool
	// Promoting reports whether the server is about to begin the timeline of its epoch. Nil: never.
	Promoting func() bool
	// Login starts a session, and returns what the server has said so far.
	Login func(context.Context, pgwire.Startup) (net.Conn, []byte, error)
	// Obey carries out an order. Nil: the listener does not authenticate nodes, so there are no orders.
	Obey func(order string) error
	// Parcel opens a file that another node asks for, or returns nil. It is nil if Obey is.
	Parcel func(name string) *os.File
	// Sealed reports whether an upgrade has stopped the server. Other nodes still get parcels then. Nil: never.
	Sealed func() bool
	// Observe returns what decides a turn in an epoch, except Last, and the names that the server counts.
	Observe func(context.Context, protocol.Epoch) (decide.TurnState, Names)
	// EndSenders returns nil when no WAL sender with a name can count a second time for its node.
	EndSenders func(ctx context.Context, name string) error
	// Remind tells the WAL senders of a receiver to exit, for which a login has waited in vain.
	Remind    func(receiver string)
	Distances *Distances
	Logger    hclog.Logger
}

// OpenUsher serves a listener, if there is one, until the usher is closed.
func OpenUsher(l net.Listener, host Host) *Usher {
	ctx, cancel := context.WithCancel(context.Background())
	u := &Usher{host: host, listener: l, cancel: cancel, senders: map[string]*seat{}, direct: map[string]string{}}
	if l != nil {
		u.running.Go(func() { u.run(ctx, l) })
	}
	return u
}

// Close closes the listener, and ends the connections of other nodes.
func (u *Usher) Close() {
	u.cancel()
	if u.listener != nil {
		_ = u.listener.Close()
	}
	u.running.Wait()
}

// Taken returns a number that grows while other nodes take something from the server.
func (u *Usher) Taken() int64 { return u.sent.Load() }

// run serves until the listener is closed. Open connections end with ctx.
func (u *Usher) run(ctx context.Context, l net.Listener) {
	files.Serve(ctx, l, func(node net.Conn) {
		u.running.Go(func() {
			defer node.Close()
			defer context.AfterFunc(ctx, func() { _ = node.Close() })()
			if err := u.serve(ctx, node); err != nil && !errors.Is(err, io.EOF) {
				u.host.Logger.Debug("cannot connect another node to PostgreSQL", "error", err)
			}
		})
	})
}

// awaitServer reports whether the server accepts connections. It waits for one that starts as primary: the replicas
// would try again at once, and their handshakes would take the processors from that server.
func (u *Usher) awaitServer(ctx context.Context) bool {
	for began := time.Now(); !u.host.Ready(); time.Sleep(pace.RetryUrgent.First) {
		if ctx.Err() != nil || u.host.Starting == nil || !u.host.Starting() || time.Since(began) >= holdLimit {
			return false
		}
	}
	return true
}

// awaitTimeline waits for a promotion that is under way. A receiver that comes earlier is told of the old timeline, and
// needs four more round trips to learn of the new one.
func (u *Usher) awaitTimeline(ctx context.Context) {
	began := time.Now()
	for u.host.Promoting != nil && u.host.Promoting() && ctx.Err() == nil && time.Since(began) < holdLimit {
		time.Sleep(pace.PollUrgent)
	}
}

func (u *Usher) serve(ctx context.Context, node net.Conn) error {
	first := byte(admitted)
	if u.host.Sealed != nil && u.host.Sealed() {
		first = onlyParcels
	} else if !u.awaitServer(ctx) {
		return nil
	}
	login, cancel := context.WithTimeout(ctx, u.host.Distances.To().Work()) // that includes the end of its last session
	defer cancel()
	inTime := context.AfterFunc(login, func() { _ = node.Close() })
	if _, err := node.Write([]byte{first}); err != nil {
		return err
	}
	hello, err := pgwire.ReadStartup(node)
	if err != nil {
		return err
	}
	if name := hello.Get(parcelParameter); name != "" && u.host.Parcel != nil && inTime() {
		return sendParcel(node, u.host.Parcel(name))
	}
	if p := decide.Purpose(hello.Get(OrderParameter)); u.host.Obey != nil &&
		(p == decide.Move || p == decide.Spare || p == decide.Insist) {
		return u.serveTurn(login, node, hello, inTime)
	}
	if order := hello.Get(OrderParameter); order != "" && u.host.Obey != nil && inTime() {
		AnswerOrder(node, u.host.Obey(order))
		return nil
	}
	far := false // a replica that counts
	if name := hello.Get("application_name"); Replicates(hello) && receiverName.MatchString(name) {
		leave, err := u.seat(login, name, &seat{node: node})
		if err != nil {
			return err
		}
		defer leave()
		id, _ := protocol.ParseNodeID(strings.TrimPrefix(name, "node")) // NoNode stands for the farthest one
		d := u.host.Distances.To(id)
		far = u.host.Distances.Far(id)
		hello = hello.With("application_name", MemberPrefix+name, "wal_sender_timeout", SenderTimeout(d))
	}
	server, greeting, err := u.host.Login(login, hello)
	if err != nil {
		passRefusal(node, err)
		return err
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if inTime(); far {
		u.awaitTimeline(ctx)
	}
	if len(greeting) > 0 {
		_, _ = node.Write(greeting) // after an error, the copy ends at once
	}
	joinUntilExit(node, server, &u.sent)
	return nil
}

// passRefusal tells another node why the server has refused its session, if the server has said so.
func passRefusal(node io.Writer, err error) {
	const invalidAuthorization = "28000"
	refusal := &pgwire.Error{Code: invalidAuthorization, Message: pgwire.ErrPassword.Error()}
	if errors.As(err, &refusal) || errors.Is(err, pgwire.ErrPassword) {
		body := "SFATAL\x00VFATAL\x00C" + refusal.Code + "\x00M" + refusal.Message + "\x00\x00"
		_, _ = node.Write(pgwire.Message('E', []byte(body))) // that node may have gone
	}
}

// Replicates reports whether a client asks for a connection for replication.
func Replicates(hello pgwire.Startup) bool { return hello.Get("replication") != "" }

// seat gives a receiver its place, when all its earlier WAL senders have ended. PostgreSQL counts senders, not names:
// a node with two of them would count twice.
func (u *Usher) seat(ctx context.Context, name string, own *seat) (leave func(), err error) {
	defer func() {
		if errors.Is(err, context.DeadlineExceeded) {
			u.host.Remind(name)
		}
	}()
	if leave, err = u.sit(ctx, name, own); err != nil {
		return nil, err
	}
	u.mu.Lock()
	direct := u.direct[name] // it stays, because the sender of a late receiver may still come
	u.mu.Unlock()
	if direct != "" {
		if err := u.host.EndSenders(ctx, direct); err != nil {
			leave()
			return nil, fmt.Errorf("the WAL sender %s has not ended: %w", direct, err)
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.direct[name] = cmp.Or(own.direct, direct)
	if name == NodeName(u.turn.Node) {
		u.turn.Next = cmp.Or(own.direct, MemberPrefix+name)
	}
	return leave, nil
}

// sit ends the last connection with a name, and waits for the end of the WAL sender that it has led to.
func (u *Usher) sit(ctx context.Context, name string, own *seat) (leave func(), err error) {
	own.free = make(chan struct{})
	for {
		u.mu.Lock()
		old := u.senders[name]
		if old == nil {
			u.senders[name] = own
		}
		u.mu.Unlock()
		if old == nil {
			break
		}
		_ = old.node.Close()
		select {
		case <-old.free:
		case <-ctx.Done():
			return nil, fmt.Errorf("the last WAL sender for %s has not ended: %w", name, context.Cause(ctx))
		}
	}
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.senders, name)
		close(own.free)
	}, nil
}
