package failover

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// journalSize is the number of records that a node keeps.
	journalSize = 4096
	// subscriberBuffer is the number of unread records after which a reader loses the oldest.
	subscriberBuffer = 256
	// maxSubscribers limits the readers of one journal.
	maxSubscribers = 256
)

// journal is a ring of records, and the readers that follow it. It is safe for concurrent
// use. Adding a record never waits for a reader.
type journal struct {
	mu      sync.Mutex
	ring    []Record // ring[seq%journalSize] once full
	last    uint64
	readers map[*reader]struct{}
	closed  bool
}

type reader struct {
	queue   []Record
	skipped uint64
	wake    chan struct{}
}

func (j *journal) add(r Record) Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.last++
	r.Seq = j.last
	if len(j.ring) < journalSize {
		j.ring = append(j.ring, r)
	} else {
		j.ring[(r.Seq-1)%journalSize] = r
	}
	for rd := range j.readers {
		if len(rd.queue) >= subscriberBuffer {
			rd.queue = append(rd.queue[:0], rd.queue[1:]...)
			rd.skipped++
		}
		rd.queue = append(rd.queue, r)
		poke(rd.wake)
	}
	return r
}

// after returns the records with a Seq above seq that are still in the ring, oldest first.
func (j *journal) after(seq uint64) []Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	if seq >= j.last {
		return nil
	}
	first := max(seq+1, j.last-uint64(len(j.ring))+1)
	var out []Record
	for s := first; s <= j.last; s++ {
		out = append(out, j.ring[(s-1)%journalSize])
	}
	return out
}

// subscribe returns a channel of all records from now on. The channel is closed when ctx
// ends or the journal is closed, and at once if there are too many readers.
func (j *journal) subscribe(ctx context.Context) <-chan Record {
	out := make(chan Record)
	rd := &reader{wake: make(chan struct{}, 1)}
	j.mu.Lock()
	if j.closed || len(j.readers) >= maxSubscribers {
		j.mu.Unlock()
		close(out)
		return out
	}
	if j.readers == nil {
		j.readers = map[*reader]struct{}{}
	}
	j.readers[rd] = struct{}{}
	j.mu.Unlock()
	go j.serve(ctx, rd, out)
	return out
}

// serve returns when ctx ends, or when the journal is closed and the reader has everything.
func (j *journal) serve(ctx context.Context, rd *reader, out chan<- Record) {
	defer close(out)
	defer func() {
		j.mu.Lock()
		delete(j.readers, rd)
		j.mu.Unlock()
	}()
	for {
		j.mu.Lock()
		batch, skipped, closed := rd.queue, rd.skipped, j.closed
		rd.queue, rd.skipped = nil, 0
		j.mu.Unlock()
		if skipped > 0 {
			batch = append([]Record{{Event: RecordsSkipped, At: time.Now(),
				Detail: fmt.Sprintf("this reader was too slow and lost %d records; the journal may still have them",
					skipped)}}, batch...)
		}
		for _, r := range batch {
			select {
			case out <- r:
			case <-ctx.Done():
				return
			}
		}
		if closed && len(batch) == 0 {
			return
		}
		if len(batch) > 0 {
			continue
		}
		select {
		case <-rd.wake:
		case <-ctx.Done():
			return
		}
	}
}

func (j *journal) close() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.closed = true
	for rd := range j.readers {
		poke(rd.wake)
	}
}
