package archiving

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// modelNode has what PostgreSQL and the keeper store on one machine.
type modelNode struct {
	log    Log
	marks  Marks
	queue  Set
	led    protocol.Epoch
	record Record
	note   Note
	heard  map[protocol.NodeID]Note
	plan   Plan
	dead   bool
}

// model is a cluster whose archive accepts any file while it is up. A lost machine may come back empty.
type model struct {
	t       *testing.T
	nodes   map[protocol.NodeID]*modelNode
	primary protocol.NodeID
	archive Set
	down    bool
	copies  int // how often the archive got a file again
	trace   []string
}

var modelIDs = []protocol.NodeID{1, 2, 3, 4}

func (m *model) need(holds bool, format string, args ...any) {
	if !holds {
		m.t.Fatalf("%s after %q", fmt.Sprintf(format, args...), m.trace)
	}
}

func (m *model) accept(f File) bool {
	if !m.down && m.archive.Has(f) {
		m.copies++
	} else if !m.down {
		m.archive = m.archive.With(SetOf(f)...)
	}
	return !m.down
}

// write adds WAL. The primary queues each complete segment, and a replica marks it as done.
func (m *model) write(bytes protocol.LSN) {
	log := m.nodes[m.primary].log
	log.End += bytes
	for id, n := range m.nodes {
		if n.dead {
			continue
		}
		added := log.Files(0).Without(n.log.Files(0)).Segments()
		if n.log, n.marks.Present = log, n.marks.Present.With(added...); id == m.primary {
			n.queue = n.queue.With(added...)
		} else {
			n.marks.Done = n.marks.Done.With(added...)
		}
	}
}

func (m *model) serve() {
	if n := m.nodes[m.primary]; len(n.queue) > 0 && m.accept(n.queue.First()) {
		first := SetOf(n.queue.First())
		n.queue, n.marks.Done = n.queue.Without(first), n.marks.Done.With(first...)
	}
}

func (n *modelNode) take(s Set) {
	n.marks.Taken, n.marks.Done, n.queue = n.marks.Taken.With(s...), n.marks.Done.With(s...), n.queue.Without(s)
}

func (m *model) promote(id protocol.NodeID, step protocol.Epoch) {
	old, n := m.nodes[m.primary], m.nodes[id]
	old.take(old.queue)
	l, epoch := slices.Clone(n.log.Lineage), n.log.Epoch()+step
	l[len(l)-1].End = n.log.End
	n.log.Lineage = append(l, protocol.Segment{Epoch: epoch, End: protocol.MaxLSN})
	m.primary, n.queue = id, SetOf(History(epoch))
	m.write(1)
}

// round is that of a keeper, which sends at most one file.
func (m *model) round(id protocol.NodeID, sends bool) {
	n := m.nodes[id]
	if id == m.primary {
		n.led = n.log.Epoch()
		n.record = n.record.Merge(Record{Since: n.led, Files: n.marks.Recycled(n.log, File{})})
	}
	n.record = n.record.Merge(Record{Files: n.marks.Accepted(n.log, n.led)})
	for _, note := range n.heard {
		n.record = n.record.Merge(note.Record)
	}
	n.marks.Taken = n.marks.Taken.Without(n.record.Files)
	n.plan = Decide(View{Local: id, Primary: m.primary, Log: n.log, Record: n.record, Others: n.heard, Settled: true,
		Held: n.marks.Present.With(n.log.Files(0).Histories()...), Spooled: n.marks.Taken, Queued: n.queue})
	n.record = n.record.Merge(Record{Horizon: n.plan.Horizon})
	if sends && len(n.plan.Send) > 0 && m.accept(n.plan.Send[0]) {
		n.record = n.record.Merge(Record{Files: SetOf(n.plan.Send[0])})
	}
	n.note = Note{Record: n.record, Epoch: n.log.Epoch(), Offers: n.plan.Offers}
	missing := n.log.Files(0).Without(m.archive)
	m.need(len(missing.Within(n.record.Files)) == 0, "node %d records files of %v", id, missing)
	m.need(len(missing.Without(n.plan.Owed)) == 0, "node %d owes %v of %v", id, n.plan.Owed, missing)
	for f := range m.archive.Histories().All() {
		epoch := protocol.Epoch(f.Number)
		m.need(!n.log.Skips(epoch) || m.archive.Has(History(epoch+1)), "the histories end at the unused epoch %d", epoch)
	}
}

func (m *model) hear(id protocol.NodeID) {
	m.nodes[id].heard = map[protocol.NodeID]Note{}
	for other, n := range m.nodes {
		if other != id && !n.dead {
			m.nodes[id].heard[other] = n.note
		}
	}
}

// checkpoint removes the segments that neither the slot nor the queue keeps.
func (m *model) checkpoint(id protocol.NodeID) {
	m.round(id, false)
	n := m.nodes[id]
	gone := Log{n.log.Lineage, n.log.Start(n.plan.Keep.With(n.queue...)), size}.Files(0).Within(n.marks.Present)
	m.need(len(gone.Without(m.archive).Without(n.marks.Taken)) == 0, "node %d removes %v", id, gone)
	n.marks.Present, n.marks.Done = n.marks.Present.Without(gone), n.marks.Done.Without(gone)
}

func (m *model) step(r *rand.Rand) {
	id, what := modelIDs[r.IntN(len(modelIDs))], r.IntN(12)
	m.trace = append(m.trace, fmt.Sprint(id, ":", what))
	switch n := m.nodes[id]; {
	case n.dead:
		*n = modelNode{log: m.nodes[m.primary].log}
		m.hear(id)
		m.round(id, false)
	case what < 2:
		m.write(protocol.LSN(1 + r.IntN(2*size)))
	case what < 4:
		m.serve()
	case what < 6:
		m.round(id, true)
	case what == 6:
		m.hear(id)
	case what == 7:
		m.checkpoint(id)
	case what == 8:
		m.down = !m.down
	case what == 9:
		m.promote(id, []protocol.Epoch{1, 1, 3, 1000}[r.IntN(4)])
	case id != m.primary:
		n.dead = what == 10
	case len(n.queue) > 0:
		n.take(SetOf(n.queue.First()))
	}
}

// rounds lets the living nodes work until the archive gets nothing more.
func (m *model) rounds(sends bool) {
	for idle := 0; idle < 3; idle++ {
		before := m.archive.Count() + uint64(m.copies) //nolint:gosec // a count
		for _, id := range modelIDs {
			if m.serve(); !m.nodes[id].dead {
				m.hear(id)
				m.round(id, sends)
			}
		}
		if m.archive.Count()+uint64(m.copies) != before { //nolint:gosec // a count
			idle = 0
		}
	}
}

// Whatever happens, no node takes a missing file for archived, or removes one. In the end the archive has every file
// that a living node has, and the primary names the others.
//
//test:long
func TestModelOfTheArchive(t *testing.T) {
	holes, forgotten := 0, 0
	for seed := range uint64(40) {
		m := &model{t: t, primary: 1, nodes: map[protocol.NodeID]*modelNode{}, trace: []string{fmt.Sprint("seed ", seed)}}
		for _, id := range modelIDs {
			m.nodes[id] = &modelNode{log: logOf(1, 2)}
		}
		m.rounds(true)
		r := rand.New(rand.NewPCG(seed, 0))
		for range 20 + 7*seed {
			m.step(r)
		}
		m.down = false
		m.rounds(false)
		primary := m.nodes[m.primary]
		unknown, lost := m.archive.Without(primary.record.Files), primary.log.Files(0).Segments().Without(m.archive)
		for _, n := range m.nodes {
			if !n.dead {
				lost = lost.Without(n.marks.Present).Without(n.marks.Taken)
			}
		}
		m.rounds(true)
		m.need(slices.Equal(primary.log.Files(0).Without(m.archive), lost), "the archive has only %v", m.archive)
		m.need(slices.Equal(primary.plan.Lost.Without(unknown), lost), "the primary names %v of %v", primary.plan.Lost, lost)
		m.need(len(m.archive.Without(primary.log.Files(0))) == 0, "the archive has too much: %v", m.archive)
		if holes += len(lost); primary.record.Horizon != 0 {
			forgotten++
		}
	}
	if holes == 0 || forgotten == 0 {
		t.Errorf("the seeds have %d holes, and %d forget a timeline", holes, forgotten)
	}
}
