package fsm

import (
	"bytes"
	"runtime"
	"strconv"
	"strings"
	"sync"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// portionSize is how many bytes of a snapshot are decoded at once.
const portionSize = 256 << 10

// builder makes a state from the lines of a snapshot. Decoding them takes most of the time, so
// several goroutines do it, and another one applies the commands in order.
type builder struct {
	index, term uint64 // of the snapshot
	next        *portion
	decode      chan *portion
	apply       chan *portion
	failed      chan struct{} // closed when err is set
	tasks       sync.WaitGroup

	// The fields below belong to the goroutine that applies, until it ends.
	state   *State
	records int // applied
	last    place
	err     error

	// The key with the offset comes among the others, whose revisions include it already.
	revisions revisions
	highest   uint64 // revision
	highestAt int    // how many records are before it
}

// portion is a part of a snapshot.
type portion struct {
	text    []byte // lines with their newlines
	decoded chan struct{}
	records []record
	err     error // about the line after records
}

type record struct {
	revision uint64
	command  command.Command
}

func newBuilder(index, term uint64) *builder {
	workers := runtime.GOMAXPROCS(0)
	b := &builder{index: index, term: term, next: &portion{}, decode: make(chan *portion),
		apply: make(chan *portion, workers), failed: make(chan struct{}), state: NewState()}
	for range workers {
		b.tasks.Go(func() {
			for p := range b.decode {
				p.read()
			}
		})
	}
	b.tasks.Go(b.run)
	return b
}

// add adds a line. It reports false if an earlier one is wrong.
func (b *builder) add(line []byte) bool {
	b.next.text = append(b.next.text, line...)
	return len(b.next.text) < portionSize || b.send()
}

func (b *builder) send() bool {
	p := b.next
	b.next = &portion{text: make([]byte, 0, portionSize+portionSize/8)}
	p.decoded = make(chan struct{})
	select {
	case b.apply <- p:
		b.decode <- p
		return true
	case <-b.failed:
		return false
	}
}

// end returns the state, or the first error and how many records are before it.
func (b *builder) end(complete bool) (s *State, records int, err error) {
	b.send()
	close(b.decode)
	close(b.apply)
	b.tasks.Wait()
	b.state.index, b.state.term, b.state.revisions = b.index, b.term, b.revisions
	if complete && b.err == nil && b.highest > b.state.Revision() {
		return b.state, b.highestAt, damaged("revision %d is above the index %d", b.highest, b.state.Revision())
	}
	return b.state, b.records, b.err
}

// run applies all portions in order.
func (b *builder) run() {
	b.state.kv.begin()
	defer b.state.kv.end()
	for p := range b.apply {
		<-p.decoded
		for _, r := range p.records {
			if b.err == nil {
				b.fail(b.execute(r))
			}
		}
		b.fail(p.err)
	}
}

// fail keeps the first error. Nothing is applied after it.
func (b *builder) fail(err error) {
	if err != nil && b.err == nil {
		b.err = err
		close(b.failed)
	}
}

func (b *builder) execute(r record) error {
	s, c, at := b.state, r.command, placeOf(r.command)
	if at.compare(b.last) <= 0 {
		return damaged("%s is not sorted", c.Name())
	}
	if b.last = at; r.revision > 0 && at.kind != kindKey {
		return damaged("%s has a revision", c.Name())
	}
	if r.revision > b.highest {
		b.highest, b.highestAt = r.revision, b.records
	}
	if r.revision > b.index && bytes.HasPrefix(at.key, []byte(ReservedPrefix)) {
		return damaged("revision %d is above the index %d", r.revision, b.index)
	}
	s.index, s.term = r.revision, 0
	if kv, ok := c.(command.KvWrite); ok && bytes.HasPrefix(kv.Key, []byte(TimelinePrefix)) {
		// The term in which a fork is written is its epoch.
		epoch, err := strconv.ParseUint(strings.TrimPrefix(string(kv.Key), TimelinePrefix), 10, 64)
		if err != nil || epoch > b.term {
			return damaged("timeline %q in the snapshot of term %d", kv.Key, b.term)
		}
		s.term = epoch
	}
	if r := s.execute(c); r.Refused != "" {
		return damaged("%s", r.Refused)
	} else if !r.Changed {
		return damaged("%s changes nothing", c.Name())
	}
	if s.revisions.offset > 0 {
		b.revisions, s.revisions = s.revisions, revisions{}
	}
	b.records++
	return nil
}

// read decodes the lines of a portion, up to the first wrong one.
func (p *portion) read() {
	defer close(p.decoded)
	for line := range bytes.Lines(p.text) {
		head, text, _ := bytes.Cut(bytes.TrimSuffix(line, []byte{'\n'}), []byte{' '})
		revision, err := strconv.ParseUint(string(head), 10, 64)
		if err != nil {
			p.err = damaged("no revision before the command")
			return
		}
		c, err := command.Decode(text)
		if err != nil {
			p.err = damaged("%w", err)
			return
		}
		if len(head) > 1 && head[0] == '0' || !command.IsCanonical(text) {
			p.err = damaged("the line is not canonical")
			return
		}
		p.records = append(p.records, record{revision, c})
	}
	p.text = nil
}
