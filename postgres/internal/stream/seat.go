package stream

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node asks the usher for the seat of a direct stream with an order. The usher answers with a message of the type
// seatMessage that has the stream's name, or with an error. Then it sends beats for as long as the node has the seat.
const (
	seatOrder      = "stream"
	epochParameter = "aiondb_ha.epoch"
	seatMessage    = 'd'
	// maxSeatAnswer limits the answer, and maxName the name in it, as PostgreSQL does.
	maxSeatAnswer, maxName = 4096, 63

	// moveTurn is the time from one move to the next, so that one replica at a time has no stream.
	moveTurn = 700 * time.Millisecond
)

var errOldPrimary = errors.New("the primary's node is of a release without direct streams")

// ErrNotItsTurn is the error of a move that follows that of another replica too closely. It is no sign of a fault.
var ErrNotItsTurn = errors.New("another replica is moving, and they take turns")

// Beat is what the primary's server says about a direct stream.
type Beat struct {
	Primary          protocol.LSN // flushed by the primary
	Written, Flushed protocol.LSN // by the replica; 0: there is no sender
}

// ask gives an usher an order about the next stream of a node, and returns the name of that stream.
func ask(ctx context.Context, usher net.Conn, order string, node protocol.NodeID,
	epoch protocol.Epoch) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = usher.Close() })()
	hello := pgwire.NewStartup(OrderParameter, order, "application_name", NodeName(node), epochParameter,
		strconv.FormatUint(uint64(epoch), 10))
	if _, err := usher.Write(hello.Bytes()); err != nil {
		return "", fmt.Errorf("ask the primary's node: %w", err)
	}
	return readSeat(usher)
}

// directName matches the names that may go into the service file.
var directName = regexp.MustCompile(`^` + MemberPrefix + `\w+$`)

// readSeat reads the answer of an usher.
func readSeat(usher io.Reader) (string, error) {
	head := make([]byte, messageHead)
	if _, err := io.ReadFull(usher, head); err != nil {
		return "", fmt.Errorf("the primary's node has not answered: %w", err)
	}
	size := binary.BigEndian.Uint32(head[1:])
	if size < 4 || size > maxSeatAnswer {
		return "", errOldPrimary
	}
	body := make([]byte, size-4)
	if _, err := io.ReadFull(usher, body); err != nil {
		return "", fmt.Errorf("the primary's node has not answered: %w", err)
	}
	if head[0] == seatMessage && len(body) <= maxName && directName.Match(body) {
		return string(body), nil
	}
	switch refusal := pgwire.ParseError(body); {
	case head[0] == 'E' && refusal.Code == seatRefused:
		return "", errors.New(refusal.Message)
	case head[0] == 'E' && refusal.Code == seatLater:
		return "", ErrNotItsTurn
	}
	return "", errOldPrimary
}

// The SQLSTATEs with which an usher refuses a seat. Earlier releases use none for an unknown order.
const seatRefused, seatLater = "55000", "55006"

// readBeats calls note for each beat, until the connection ends.
func readBeats(usher io.Reader, note func(Beat)) error {
	for {
		var b Beat
		if err := binary.Read(usher, binary.BigEndian, &b); err != nil {
			return err
		}
		note(b)
	}
}

// serveSeat gives a node the seat for a direct stream, and sends beats until the connection ends. seated is called
// when the node has got its answer in time.
func (u *Usher) serveSeat(ctx context.Context, node net.Conn, hello pgwire.Startup, seated func() bool) error {
	receiver := hello.Get("application_name")
	name, err := u.offer(receiver, hello.Get(epochParameter))
	if err != nil {
		code := seatRefused
		if errors.Is(err, ErrNotItsTurn) {
			code = seatLater
		}
		_, _ = node.Write(fatal(code, err.Error())) // the node may have gone
		return nil
	}
	defer u.expectRelay(receiver, name)
	own := &seat{node: node, direct: name, beats: make(chan Beat, 1)}
	leave, err := u.seat(ctx, receiver, own)
	if err != nil {
		return err
	}
	defer leave()
	if _, err := node.Write(pgwire.Message(seatMessage, []byte(name))); err != nil || !seated() {
		return err
	}
	gone := make(chan struct{})
	go func() {
		_, _ = io.Copy(countingWriter{io.Discard, &u.sent}, onlyReader{node})
		close(gone)
	}()
	for {
		select {
		case <-gone:
			return nil
		case b := <-own.beats:
			if binary.Write(node, binary.BigEndian, b) != nil {
				_ = node.Close()
			}
		}
	}
}

// parseAsker reads the parameters that ask has sent.
func parseAsker(receiver, epochText string) (protocol.NodeID, protocol.Epoch, error) {
	id, err := protocol.ParseNodeID(strings.TrimPrefix(receiver, "node"))
	epoch, badEpoch := strconv.ParseUint(epochText, 10, 64)
	if err != nil || badEpoch != nil || receiver != NodeName(id) {
		return 0, 0, fmt.Errorf("%.40q in the epoch %.40q is no replica", receiver, epochText)
	}
	return id, protocol.Epoch(epoch), nil
}

// offer returns the name for the direct stream of a receiver, if it may move now.
func (u *Usher) offer(receiver, epochText string) (string, error) {
	id, epoch, err := parseAsker(receiver, epochText)
	if err != nil {
		return "", err
	}
	u.offering.Lock()
	defer u.offering.Unlock()
	name, err := u.host.Offer(id, epoch)
	if err != nil {
		return "", err
	}
	if time.Since(u.moved) < moveTurn {
		return "", ErrNotItsTurn
	}
	u.noteAbsence(receiver, name)
	return name, nil
}

// Tell sends each direct stream the beat for its name. It does not wait for the network.
func (u *Usher) Tell(beat func(name string) Beat) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, s := range u.senders {
		if s.direct == "" {
			continue
		}
		select {
		case s.beats <- beat(s.direct):
		default:
		}
	}
}
