// Command embed is a minimal database for aiondb-ha: a file of lines. It does not
// replicate, so it only shows which methods are called when. A real database
// streams its WAL from the primary to the replicas.
//
//	aiondb-ha token -o secret
//	go run ./examples/embed 1 127.0.0.1:7601,127.0.0.1:7602,127.0.0.1:7603 secret dir1
//
// Run it in two more terminals with 2 dir2 and 3 dir3. example_test.go shows the other methods of a
// node: proposals and reads, the guard, events and switchovers.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"

	"github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/protocol"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "embed:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) != 4 {
		return errors.New("usage: embed NODE-ID HOST:PORT,HOST:PORT,... SECRET-FILE DIR")
	}
	id, err := protocol.ParseNodeID(args[0])
	if err != nil {
		return err
	}
	secret, err := os.ReadFile(args[2])
	if err != nil {
		return err
	}
	db, err := openLines(id, args[3])
	if err != nil {
		return err
	}
	defer db.file.Close()

	node, err := ha.Open(ctx, ha.Config{
		NodeID:      id,
		Nodes:       strings.Split(args[1], ","),
		Credentials: ha.Credentials{Secret: ha.NewSecret(bytes.TrimSpace(secret))},
		DataDir:     args[3],
	}, db)
	if err != nil {
		return err
	}
	fmt.Printf("node %s is running; Ctrl-C hands over and ends it\n", node.ID())
	select {
	case <-ctx.Done():
	case <-node.Done(): // it has failed, and Close returns why
	}
	return node.Close()
}

// lines is a database of lines. Its LSN is the number of lines.
type lines struct {
	id       protocol.NodeID
	mu       sync.Mutex
	file     *os.File
	position protocol.Position
	floor    protocol.Epoch
	primary  *ha.Promotion // nil on a replica
}

func openLines(id protocol.NodeID, dir string) (*lines, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "lines")
	content, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	db := &lines{id: id}
	for line := range strings.Lines(string(content)) {
		if _, err := fmt.Sscanf(line, "%d", &db.position.Timeline); err != nil {
			return nil, fmt.Errorf("%s: line %d: %w", path, db.position.LSN+1, err)
		}
		db.position.LSN++
	}
	db.file, err = os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	return db, err
}

// Write adds a line and returns nil only if this node may acknowledge it. This database
// has no replicas, so it can do that only in a cluster of one node.
func (db *lines) Write(text string) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.primary == nil {
		return ha.ErrNotPrimary
	}
	if _, err := fmt.Fprintf(db.file, "%d %q\n", db.primary.Epoch, text); err != nil {
		return err
	}
	if err := db.file.Sync(); err != nil {
		return err
	}
	db.position.Timeline = db.primary.Epoch
	db.position.LSN++
	// A real database waits until its replicas have flushed the line.
	durable := db.primary.Quorum.Durable(func(id protocol.NodeID) protocol.LSN {
		if id == db.id {
			return db.position.LSN
		}
		return 0
	})
	if durable < db.position.LSN {
		return fmt.Errorf("the line is on 1 node, %d are needed: %w", db.primary.Quorum.Copies, ha.ErrOutcomeUnknown)
	}
	db.primary.Acknowledging()
	return db.primary.Guard.Check(db.primary.Epoch)
}

// Position implements ha.Database.
func (db *lines) Position(context.Context) (protocol.Position, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.position, nil
}

// Fence implements ha.Database.
func (db *lines) Fence(_ context.Context, epoch protocol.Epoch) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.floor = max(db.floor, epoch)
	if db.primary != nil && db.primary.Epoch < db.floor {
		db.primary = nil
	}
	return nil
}

// Promote implements ha.Database.
func (db *lines) Promote(_ context.Context, p ha.Promotion) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if p.Epoch < db.floor {
		return fmt.Errorf("epoch %d is over: %d is promised", p.Epoch, db.floor)
	}
	db.primary = &p
	log.Printf("node %s: primary of epoch %d; a write needs %d of nodes %v",
		db.id, p.Epoch, p.Quorum.Copies, p.Quorum.Nodes)
	return nil
}

// Demote implements ha.Database.
func (db *lines) Demote(_ context.Context, d ha.Demotion) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.primary = nil
	if d.Primary == protocol.NoNode {
		log.Printf("node %s: replica; no primary yet", db.id)
	} else {
		log.Printf("node %s: replica of node %s at %s, epoch %d", db.id, d.Primary, d.Address, d.Epoch)
	}
	return nil
}
