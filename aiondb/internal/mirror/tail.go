package mirror

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// notADatabase replaces the file format.Storage of a server that runs, so that no other starts beside it.
const notADatabase = "This is a working directory of aiondb-ha, and holds no database. See `aiondb-ha help release`.\n"

// Tail turns what a running server commits into rounds. Only Undo and Renew may be called beside
// another method.
type Tail struct {
	collector
	mirror  *Mirror
	storage []byte
	chains  [format.Logs]format.Chain // of the mirror's logs, whose LSNs are not those of the server
	begun   bool                      // a round is committed

	// pending is the chains after a round of unknown outcome, which would be the mirror's round pendingRound.
	pending      *[format.Logs]format.Chain
	pendingRound uint64

	shipping sync.Mutex // held during a round
	renewal  *Renewal
}

func newTail(s *staging, start [format.Logs]place) *Tail {
	t := &Tail{mirror: s.mirror}
	t.dir, t.at, t.sequences, t.functions = s.dir, start, s.catalog.sequences, s.catalog.functions
	t.reach = s.catalog.schema.reach
	for l := range format.Logs {
		t.chains[l], t.transactions[l] = s.at[l].chain, newAssembler(l)
	}
	return t
}

// Attach begins to read the logs of a server that has finished its recovery. The server needs the staged files no
// longer, so Attach removes them.
func (t *Tail) Attach() (err error) {
	if t.storage, err = format.ReadStorage(string(t.dir)); err != nil {
		return err
	}
	for l := range format.Logs {
		if _, err := t.open(l, t.at[l].number); err != nil {
			return err
		}
		if err := t.dir.removeBefore(l, t.at[l].number); err != nil {
			return err
		}
	}
	if err := errors.Join(remove(t.dir.path(format.Snapshot)), remove(t.dir.path(format.Storage))); err != nil {
		return err
	}
	return os.WriteFile(t.dir.path(format.Storage), []byte(notADatabase), 0o600)
}

// Shipping is what a round needs.
type Shipping struct {
	Append Appender
	// AwaitCommits returns when the commit that holds the server's commit lock, if any, has ended.
	AwaitCommits func() error
	// AwaitDefinitions returns when no statement runs that may commit its steps one by one.
	AwaitDefinitions func()
	// Overloads returns the functions with a name that the server has now.
	Overloads func(name string) ([]Overload, error)
	// HasIndex reports whether the server has an index now.
	HasIndex func(id uint64) (bool, error)
	// Shipped hears of each round with changes, and whether they are more than rows and values of sequences.
	Shipped func(defines bool)
	// QuietBytes is how many bytes of rows should lie between two places at which a snapshot is possible.
	QuietBytes func(Summary) int64
	// MaxLogBytes is the size that no round may make a log exceed.
	MaxLogBytes int64
}

// Ship mirrors everything that the server had committed when it was called. After an error of one of the functions
// of s, it may be called again in a later epoch, if no other primary has added a round.
//
// The first round is shipped even if it is empty. It tells a former primary that its server has old data.
func (t *Tail) Ship(s Shipping) error {
	t.shipping.Lock()
	defer t.shipping.Unlock()
	if t.pending != nil && t.mirror.Summary().Rounds == t.pendingRound {
		t.advance()
	}
	t.pending = nil
	if err := t.collect(s); err != nil {
		return err
	}
	if err := t.restoreOverloads(s.Overloads); err != nil {
		return err
	}
	if err := t.settleDroppedIndexes(s); err != nil {
		return err
	}
	if r := t.renewal; r != nil && r.accepted {
		// The parts of a round that fails leave no trace, and this server may be the only one that works.
		if t.renewal, r.outcome = nil, t.ship(s, r.encode); r.outcome == nil || t.pending != nil {
			return r.outcome
		}
	}
	if t.begun && len(t.ready[format.Rows])+len(t.ready[format.Catalog]) == 0 {
		return nil
	}
	return t.ship(s, func(e *encoder, mode byte) error {
		rows, err := t.rebuildAltered(t.ready[format.Rows], nil)
		if err != nil {
			return err
		}
		return encodeAll(rows, e.writer(format.Rows, mode, e.QuietBytes(e.before)-e.before.UnquietBytes))
	})
}

// ship commits a round with some rows and the ready catalog.
func (t *Tail) ship(s Shipping, rows func(e *encoder, mode byte) error) error {
	e := &encoder{Shipping: s, before: t.mirror.Summary(), chains: t.chains}
	e.round = round{out: s.Append, segment: e.before.segment}
	if !e.before.storage {
		e.round.add(pieceStorage, 0, t.storage)
	}
	if err := rows(e, t.opened[format.Rows].mode); err != nil {
		return err
	}
	if err := encodeAll(t.ready[format.Catalog], e.writer(format.Catalog, t.opened[format.Catalog].mode, 0)); err != nil {
		return err
	}
	t.pending, t.pendingRound = &e.chains, e.before.Rounds+1
	if err := e.round.finish(); err != nil {
		return err
	}
	if s.Shipped != nil {
		s.Shipped(slices.ContainsFunc(t.ready[format.Rows], (*transaction).defines) ||
			slices.ContainsFunc(t.ready[format.Catalog], (*transaction).defines))
	}
	t.advance()
	return nil
}

// advance records that the pending round is committed.
func (t *Tail) advance() {
	t.chains, t.pending, t.begun = *t.pending, nil, true
	if r := t.renewal; r != nil {
		r.since = append(r.since, t.ready[format.Rows]...)
	}
	clear(t.ready[:])
}

// rebuildAltered returns the transactions of a round, with a rebuild of the tables that they alter. That reads the
// whole history before them, which is the mirror if it is nil.
func (t *Tail) rebuildAltered(round []*transaction, history *view) (rows []*transaction, err error) {
	altered := alteredBy(round)
	if len(altered) == 0 || t.mirror.Uncorrected {
		return round, nil
	}
	if history == nil {
		t.mirror.mu.Lock()
		history, err = t.mirror.view(t.mirror.state, format.Rows, cursor{})
		t.mirror.mu.Unlock()
		if err != nil {
			return nil, err
		}
		defer history.Close()
	}
	_, err = history.replay(altered.load, func(earlier *transaction) error {
		_, err := altered.take(earlier)
		return err
	})
	for i := 0; i < len(round) && err == nil; i++ {
		var rest *transaction
		rest, err = altered.take(round[i])
		rows = append(rows, rest)
	}
	return append(rows, altered.result()), err
}

// encoder builds one round.
type encoder struct {
	Shipping
	before Summary
	round  round
	chains [format.Logs]format.Chain
	record []byte
}

// writer returns a function that adds the records of transactions to a log. They do not overlap, so a snapshot is
// possible after each. The first place for one is due after some bytes.
func (e *encoder) writer(l format.Log, mode byte, due int64) func(p format.Payload, last bool) error {
	size := e.before.LogBytes[l]
	return func(p format.Payload, last bool) error {
		e.record = e.chains[l].Encode(e.record[:0], mode, p)
		if size, due = size+int64(len(e.record)), due-int64(len(e.record)); size > e.MaxLogBytes {
			return fmt.Errorf("the log in %s would exceed %d bytes, and no server could start from it", l.Dir(), e.MaxLogBytes)
		}
		quiet := l == format.Rows && last && due <= 0
		if quiet {
			due = e.QuietBytes(e.before)
		}
		return e.round.record(l, mode, e.record, quiet)
	}
}

func encodeAll(transactions []*transaction, write func(p format.Payload, last bool) error) error {
	for _, t := range transactions {
		if err := t.encode(write); err != nil {
			return err
		}
	}
	return nil
}
