package fsm

import (
	"slices"
	"sort"
	"sync"
	"time"
)

const (
	// MaxFeedSize bounds the updates that a Feed keeps, in bytes: keys, values, and UpdateOverhead
	// for each.
	MaxFeedSize = 32 << 20
	// UpdateOverhead is the size of an update besides its bytes. So there are at most 131,072.
	UpdateOverhead = 256
	// wakeInterval is the shortest time between two moments at which watchers wake. If there are many updates,
	// they cost less that way. A single one wakes its watchers at once.
	wakeInterval = 5 * time.Millisecond
	// feedLaps is how often idle watchers advance while the feed replaces all of its updates.
	feedLaps = 8
)

// Feed keeps the latest updates of a state in memory, for watchers. For the same revisions, all
// nodes keep the same updates. How far back they go differs: a node that has restarted has only
// those after its last snapshot. A Feed is safe for concurrent use.
type Feed struct {
	size, lap int // bounds in bytes

	mu     sync.Mutex
	ended  error
	kept   ring
	bytes  int    // of kept
	unseen int    // bytes since idle watchers have advanced
	floor  Cursor // before the first update in kept; everything after it is kept
	now    Cursor // behind the last command
	terms  []termSpan

	waiting map[topic]*signal
	firing  []*signal // their watchers do not know it yet
	told    time.Time // when watchers were last told
	lengths []int     // of the prefixes in waiting: how many topics have each
}

// termSpan has the first and the last command of a term. Every command between them is of this term.
type termSpan struct{ term, first, last uint64 }

// topic is what a watcher waits for. Kind "" means all kinds.
type topic struct{ kind, prefix string }

// signal wakes the watchers that wait for a topic.
type signal struct {
	topic   topic
	waiters int

	fired chan struct{} // closed when the fields below are final
	at    uint64        // no update of the topic has a lower sequence number; 0: not known
	lap   bool          // the watchers shall only advance
}

// NewFeed returns a feed for a new state. Call Apply for each of its changes.
func NewFeed() *Feed { return newFeed(MaxFeedSize) }

func newFeed(size int) *Feed {
	start := From(1)
	return &Feed{size: size, lap: size / feedLaps, kept: newRing(), floor: start, now: start,
		waiting: make(map[topic]*signal)}
}

// Apply adds the updates of a change. If the change has replaced the whole state, or if its updates
// are not known, watchers before it get a *CompactedError.
func (f *Feed) Apply(c Change) {
	updates, known := updatesOf(c)
	f.mu.Lock()
	defer f.mu.Unlock()
	c.Index += c.offset
	f.now = Cursor{revision: c.Index, term: c.Term, part: allParts}
	if c.Restored || !known || c.raisesOffset() {
		f.restart()
		return
	}
	if n := len(f.terms); n > 0 && f.terms[n-1].term == c.Term {
		f.terms[n-1].last = c.Index
	} else {
		f.terms = append(f.terms, termSpan{c.Term, c.Index, c.Index})
	}
	for i, u := range updates {
		u.Revision, u.Cursor = c.Index, f.now
		if i < len(updates)-1 {
			u.Cursor.part = uint32(i)
		}
		f.add(u)
	}
}

// restart forgets everything before now.
func (f *Feed) restart() {
	f.kept.clear()
	f.bytes, f.floor = 0, f.now
	f.terms = []termSpan{{f.now.term, f.now.revision, f.now.revision}}
	f.wakeAll(0)
}

func (f *Feed) add(u Update) {
	f.wake(u, f.kept.push(u))
	size := sizeOf(u)
	f.bytes += size
	for f.bytes > f.size {
		oldest := f.kept.pop()
		f.bytes -= sizeOf(oldest)
		f.floor = oldest.Cursor
	}
	for len(f.terms) > 1 && f.terms[0].last < f.floor.revision {
		f.terms = f.terms[1:]
	}
	// A watcher whose updates are rare must advance too, or it could not resume on another node.
	if f.unseen += size; f.unseen > f.lap {
		f.wakeAll(f.kept.next)
	}
}

func sizeOf(u Update) int { return len(u.Key) + len(u.Value) + UpdateOverhead }

// wake wakes the watchers that wait for u. That takes a few lookups for each length of their prefixes.
func (f *Feed) wake(u Update, seq uint64) {
	for n := range min(len(u.Key)+1, len(f.lengths)) {
		if f.lengths[n] == 0 {
			continue
		}
		for _, kind := range [...]string{u.Kind, ""} {
			if s := f.waiting[topic{kind, string(u.Key[:n])}]; s != nil {
				s.at = seq
				f.fire(s)
			}
		}
	}
}

// wakeAll wakes all watchers. No update from the sequence number at on has woken them.
func (f *Feed) wakeAll(at uint64) {
	for _, s := range f.waiting {
		s.at, s.lap = at, true
		f.fire(s)
	}
	f.tell()
	f.unseen = 0
}

func (f *Feed) fire(s *signal) {
	f.forget(s)
	if f.firing = append(f.firing, s); len(f.firing) > 1 {
		return // tell comes soon
	}
	if wait := time.Until(f.told.Add(wakeInterval)); wait > 0 {
		time.AfterFunc(wait, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.tell()
		})
		return
	}
	f.tell()
}

// tell wakes the watchers of the signals that have been fired.
func (f *Feed) tell() {
	for _, s := range f.firing {
		close(s.fired)
	}
	f.firing, f.told = nil, time.Now()
}

func (f *Feed) forget(s *signal) {
	delete(f.waiting, s.topic)
	f.lengths[len(s.topic.prefix)]--
}

// wait returns the signal that is fired at the next update of a topic.
func (f *Feed) wait(t topic) *signal {
	s := f.waiting[t]
	if s == nil {
		s = &signal{topic: t, fired: make(chan struct{})}
		f.waiting[t] = s
		if missing := len(t.prefix) + 1 - len(f.lengths); missing > 0 {
			f.lengths = append(f.lengths, make([]int, missing)...)
		}
		f.lengths[len(t.prefix)]++
	}
	s.waiters++
	return s
}

// End makes all watchers return err, now and in future.
func (f *Feed) End(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended == nil {
		f.ended = err
		f.wakeAll(0)
	}
}

// locate returns the sequence number of the first update after c, 0 if c is in the future.
func (f *Feed) locate(c Cursor) (seq uint64, err error) {
	lost := &CompactedError{After: c.revision, Oldest: f.floor.revision + 1, Lost: true}
	switch {
	case c.before(f.floor):
		return 0, &CompactedError{After: c.revision, Oldest: f.floor.revision + 1}
	case f.now.before(c):
		if c.term != 0 && c.term < f.now.term {
			return 0, lost
		}
		return 0, nil
	case c.term != 0 && !slices.ContainsFunc(f.terms, func(s termSpan) bool {
		return s.term == c.term && s.first <= c.revision && c.revision <= s.last
	}):
		return 0, lost
	}
	behind := sort.Search(f.kept.len(), func(i int) bool { return c.before(f.kept.at(f.kept.first + uint64(i)).Cursor) })
	return f.kept.first + uint64(behind), nil
}

// ring holds the updates with the sequence numbers from first to next-1.
type ring struct {
	updates     []Update // its length is a power of two; a number modulo the length is the place
	first, next uint64
}

const minRing = 1 << 6

func newRing() ring { return ring{updates: make([]Update, minRing), first: 1, next: 1} }

func (r *ring) len() int              { return int(r.next - r.first) }
func (r *ring) at(seq uint64) *Update { return &r.updates[seq%uint64(len(r.updates))] }

func (r *ring) push(u Update) (seq uint64) {
	if r.len() == len(r.updates) {
		bigger := ring{updates: make([]Update, 2*len(r.updates)), first: r.first, next: r.next}
		for s := r.first; s < r.next; s++ {
			*bigger.at(s) = *r.at(s)
		}
		*r = bigger
	}
	*r.at(r.next) = u
	r.next++
	return r.next - 1
}

func (r *ring) pop() Update {
	u := *r.at(r.first)
	*r.at(r.first) = Update{} // release its memory
	r.first++
	return u
}

// clear removes all updates. The next one leaves a gap in the sequence numbers, so that watchers
// notice it.
func (r *ring) clear() {
	next := r.next + 1
	*r = newRing()
	r.first, r.next = next, next
}
