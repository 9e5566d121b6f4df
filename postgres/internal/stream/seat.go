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

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node asks the usher for the turn with an order, which is its purpose. The usher answers with a message of the type
// seatMessage that has the name of the next stream, or with an error. After a move it sends beats.
const (
	epochParameter = "aiondb_ha.epoch"
	seatMessage    = 'd'
	// maxSeatAnswer limits the answer, and maxName the name in it, as PostgreSQL does.
	maxSeatAnswer, maxName = 4096, 63
)

// Beat is what the primary's server says about a direct stream.
type Beat struct {
	Primary          protocol.LSN // flushed by the primary
	Written, Flushed protocol.LSN // by the replica; 0: there is no sender
}

// AskTurn asks an usher whether a node may give up its stream now, and returns the name of the next one.
func AskTurn(ctx context.Context, usher net.Conn, purpose decide.Purpose, node protocol.NodeID,
	epoch protocol.Epoch, farthest pace.Distance) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, turnLength(farthest))
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = usher.Close() })()
	hello := pgwire.NewStartup(OrderParameter, string(purpose), "application_name", NodeName(node),
		epochParameter, strconv.FormatUint(uint64(epoch), 10))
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
		return "", ErrNoTurns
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
		return "", decide.ErrNotItsTurn
	}
	return "", ErrNoTurns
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

// serveTurn answers a node that asks for the turn. For a move, it also gives the seat, and sends beats until the
// connection ends. seated is called when the node has got that answer in time.
func (u *Usher) serveTurn(ctx context.Context, node net.Conn, hello pgwire.Startup, seated func() bool) error {
	receiver, purpose, name := hello.Get("application_name"), decide.Purpose(hello.Get(OrderParameter)), ""
	id, epoch, err := parseAsker(receiver, hello.Get(epochParameter))
	if err == nil {
		name, err = u.awaitTurn(ctx, purpose, id, epoch, askPatience(u.host.Distances.To()), pace.Tick)
	}
	if err != nil || purpose != decide.Move {
		answer := pgwire.Message(seatMessage, []byte(name))
		if errors.Is(err, decide.ErrNotItsTurn) {
			answer = fatal(seatLater, err.Error())
		} else if err != nil {
			answer = fatal(seatRefused, err.Error())
		}
		_, err = node.Write(answer)
		return err
	}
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

// parseAsker reads the parameters that AskTurn has sent.
func parseAsker(receiver, epochText string) (protocol.NodeID, protocol.Epoch, error) {
	id, err := protocol.ParseNodeID(strings.TrimPrefix(receiver, "node"))
	epoch, badEpoch := strconv.ParseUint(epochText, 10, 64)
	if err != nil || badEpoch != nil || receiver != NodeName(id) {
		return 0, 0, fmt.Errorf("%.40q in the epoch %.40q is no replica", receiver, epochText)
	}
	return id, protocol.Epoch(epoch), nil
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

// Seated returns the names of the direct streams whose nodes are connected. They consist of letters, digits and _.
func (u *Usher) Seated() (names []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, s := range u.senders {
		if s.direct != "" {
			names = append(names, s.direct)
		}
	}
	return names
}
