package mirror

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// Tail turns what a running server appends to its logs into rounds. It is not safe for concurrent use.
//
// A commit writes its rows first and its part of the catalog second, and holds the server's commit lock for
// both. A round has both or neither.
type Tail struct {
	source
	mirror  *Mirror
	storage []byte
	shipped progress

	// pending is the progress after a round of unknown outcome, which would be the mirror's round pendingRound.
	pending      *progress
	pendingRound uint64
}

// progress is what rounds have covered.
type progress struct {
	logs [format.Logs]place
	open map[uint64]bool // transactions with rows, and without an end
}

// Shipping is what a round needs.
type Shipping struct {
	Append Appender
	// AwaitCommits returns when the commit that holds the server's commit lock, if any, has ended.
	AwaitCommits func() error
	// QuietBytes is how many bytes of rows should lie between two places at which a snapshot is possible.
	QuietBytes func(Summary) int64
	// MaxLogBytes is the size that no round may make a log exceed.
	MaxLogBytes int64
}

// automatic is the first of the transaction IDs that each log assigns by itself.
const automatic = 1 << 48

// Ship mirrors everything that the server had written when it was called. After an error of s.Append or
// s.AwaitCommits, it may be called again in a later epoch, if no other primary has written anything.
func (t *Tail) Ship(s Shipping) error {
	if t.pending != nil {
		if t.mirror.Summary().rounds == t.pendingRound {
			t.shipped = *t.pending
		}
		t.pending = nil
	}
	cut, grown, err := t.cut()
	if err != nil || !grown {
		return err
	}
	c := &cutter{Tail: t, Shipping: s, before: t.mirror.Summary(), next: progress{t.shipped.logs, map[uint64]bool{}}}
	maps.Copy(c.next.open, t.shipped.open)
	c.round = round{out: s.Append, segment: c.before.segment}
	if !c.before.storage {
		c.round.add(pieceStorage, 0, t.storage)
	}
	if err := c.rows(cut[format.Rows]); err != nil {
		return err
	}
	if err := c.catalog(cut[format.Catalog]); err != nil || c.round.empty() {
		return err
	}
	t.pending, t.pendingRound = &c.next, c.before.rounds+1
	if err := c.round.finish(); err != nil {
		return err
	}
	return t.advance(c.next)
}

// advance records a committed round, and removes the server's segments that rounds have covered.
func (t *Tail) advance(next progress) (err error) {
	for l := range format.Logs {
		if first := next.logs[l].number; first != t.shipped.logs[l].number {
			err = errors.Join(err, t.dir.removeBefore(l, first))
		}
	}
	t.shipped, t.pending = next, nil
	return err
}

// cut returns the ends that both logs had at one moment, unless neither has grown.
func (t *Tail) cut() (cut [format.Logs]end, grown bool, err error) {
	measure := func(l format.Log) (e end) {
		if at := t.shipped.logs[l]; err == nil {
			e, err = t.end(l, at)
			grown = grown || e != end{at.number, at.offset}
		}
		return e
	}
	for cut[format.Catalog] = measure(format.Catalog); ; {
		if cut[format.Rows] = measure(format.Rows); err != nil || !grown {
			return cut, grown, err
		}
		before := cut[format.Catalog]
		if cut[format.Catalog] = measure(format.Catalog); cut[format.Catalog] == before {
			return cut, grown, err
		}
	}
}

// cutter builds one round.
type cutter struct {
	*Tail
	Shipping
	before  Summary
	round   round
	next    progress
	added   [format.Logs]int64
	commits []uint64 // in the rows of the round, that may still write to the catalog
}

func (c *cutter) add(l format.Log, mode byte, r format.Record, quiet bool) error {
	if c.added[l] += int64(len(r)); c.before.LogBytes[l]+c.added[l] > c.MaxLogBytes {
		return fmt.Errorf("the log in %s would exceed %d bytes, and no server could start from it", l.Dir(), c.MaxLogBytes)
	}
	return c.round.record(l, mode, r, quiet)
}

func unknownRecord(l format.Log, r format.Record) error {
	return fmt.Errorf("%w: the record with LSN %d in %s is compressed, or of a later AionDB than this aiondb-ha knows",
		format.ErrVersion, r.LSN(), l.Dir())
}

// rows adds the rows up to the cut.
func (c *cutter) rows(to end) error {
	due := c.QuietBytes(c.before) - c.before.UnquietBytes
	return c.read(format.Rows, &c.next.logs[format.Rows], to, func(mode byte, r format.Record) error {
		switch effect, transaction := r.Effect(); effect {
		case format.Unknown:
			return unknownRecord(format.Rows, r)
		case format.Write:
			c.next.open[transaction] = true
		case format.Commit, format.Abort:
			delete(c.next.open, transaction)
			if effect == format.Commit && transaction < automatic {
				c.commits = append(c.commits, transaction)
			}
		case format.Checkpoint:
			clear(c.next.open)
		}
		due -= int64(len(r))
		quiet := due <= 0 && len(c.next.open) == 0
		if quiet {
			due = c.QuietBytes(c.before)
		}
		return c.add(format.Rows, mode, r, quiet)
	})
}

// catalog adds the whole transactions of the catalog up to the cut, and the one that the cut has divided.
func (c *cutter) catalog(cut end) error {
	at := c.next.logs[format.Catalog]
	upTo, beyond := end{at.number, at.offset}, false
	find := func(_ byte, r format.Record) error {
		effect, transaction := r.Effect()
		i := slices.Index(c.commits, transaction)
		switch {
		case effect == format.Unknown:
			return unknownRecord(format.Catalog, r)
		case effect == format.Commit && i >= 0:
			upTo, c.commits = end{at.number, at.offset}, c.commits[i+1:] // earlier ones have left the lock
		case (effect == format.Commit || effect == format.Abort) && !beyond:
			upTo = end{at.number, at.offset}
		}
		return nil
	}
	err := c.read(format.Catalog, &at, cut, find)
	if beyond = true; err == nil && len(c.commits) > 0 {
		if err = c.AwaitCommits(); err == nil {
			cut, err = c.end(format.Catalog, at)
		}
		if err == nil {
			err = c.read(format.Catalog, &at, cut, find)
		}
	}
	if err != nil {
		return err
	}
	return c.read(format.Catalog, &c.next.logs[format.Catalog], upTo, func(mode byte, r format.Record) error {
		return c.add(format.Catalog, mode, r, false)
	})
}
