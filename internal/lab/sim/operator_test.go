package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/replay"
	"github.com/aiondb/aiondb-ha/protocol"
)

var operatorSeeds = flag.Int("sim.operators", fewer(60), "how many seeds TestOperator runs, from -sim.seed on")

// operator makes mistakes with a cluster under load, and then follows the advice that the nodes give. Every
// acknowledged write that is missing in the end needs an excuse.
type operator struct {
	*cluster
	rng     *rand.Rand
	without int                        // the rule of docs/design/protocol.md that is switched off; 0: none
	foreign []contents                 // the disks of another cluster, by node
	refused map[protocol.NodeID]error  // why nodes did not start
	kept    map[protocol.NodeID]wal    // data that only an order may discard
	ordered map[protocol.NodeID]bool   // such an order may have been stored
	lost    map[protocol.NodeID]bool   // nodes that are not started again
	repairs map[protocol.NodeID]func() // put a removed file back

	mu      sync.Mutex
	acks    []ack
	excuses []excuse
}

// ack is an acknowledged write.
type ack struct {
	mark
	at time.Time
}

// excuse covers the loss of the writes that a log lacks, up to a time.
type excuse struct {
	kind  string
	log   wal
	until time.Time
}

// The kinds of excuses. No node can detect the last two; see docs/runbooks/rebuild-node.md.
const (
	byPermit    = "announced by a permit"
	byRecovery  = "announced by a recovery"
	tooRecent   = "an image younger than the last exchange"
	unwitnessed = "an image while all who remember were restarted"
)

// verdict is the result of one seed.
type verdict struct {
	violation, history string
	acks               int
	excused            map[string]int
}

func (o *operator) fail(format string, args ...any) { o.ledger.violated("operator", format, args...) }

func (o *operator) excuse(kind string, log wal, until time.Time) {
	o.ledger.logf("excused after LSN %d: %s", log.end(), kind)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.excuses = append(o.excuses, excuse{kind, log, until})
}

func (o *operator) coin() bool { return o.rng.IntN(2) == 0 }

func (o *operator) wait(from, below time.Duration) {
	time.Sleep(from + time.Duration(o.rng.Int64N(int64(below-from))))
}

func pick[T any](o *operator, all ...T) T { return all[o.rng.IntN(len(all))] }

// data returns the flushed log of a node, running or not.
func (o *operator) data(id protocol.NodeID) wal {
	p := o.running(id)
	if p == nil {
		return o.machine(id).left()
	}
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	return p.db.log.copy(p.db.flushed)
}

func (o *operator) kill(ids ...protocol.NodeID) {
	for _, id := range ids {
		if p := o.running(id); p != nil {
			p.kill()
		}
	}
}

// boot starts nodes that do not run, once.
func (o *operator) boot(ids ...protocol.NodeID) {
	for _, id := range ids {
		if o.running(id) == nil && !o.lost[id] {
			if o.refused[id] = o.start(o.machine(id)); o.refused[id] != nil {
				o.ledger.logf("node %d does not start: %v", id, o.refused[id])
				o.kill(id)
			}
		}
	}
}

// nodes returns the nodes that are not lost, without some, in a random order.
func (o *operator) nodes(but ...protocol.NodeID) (ids []protocol.NodeID) {
	for _, i := range o.rng.Perm(len(o.machines)) {
		if id := o.machines[i].id; !o.lost[id] && !slices.Contains(but, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// cut cuts one node off from others until mend is called.
func (o *operator) cut(id protocol.NodeID, from ...protocol.NodeID) (mend func()) {
	change := func(by int) {
		for _, other := range from {
			o.net.way(id, other, by)
			o.net.way(other, id, by)
		}
	}
	o.ledger.logf("node %d is cut off from %v", id, from)
	change(1)
	return func() { change(-1) }
}

// client writes to one node whenever it is primary.
func (o *operator) client(id protocol.NodeID) {
	for i := uint64(1); !o.over.Load(); i++ {
		time.Sleep(70 * time.Millisecond)
		if p := o.running(id); p != nil {
			_ = p.db.write(uint64(id)<<56 | i)
		}
	}
}

// audit looks for the acknowledged writes on the primary, and forgets those whose loss is excused.
func (o *operator) audit(primary protocol.NodeID, v *verdict) {
	p := o.running(primary)
	p.db.mu.Lock()
	log := p.db.log.upTo(p.db.log.end())
	o.mu.Lock()
	defer o.mu.Unlock()
	p.db.mu.Unlock()
	o.acks = slices.DeleteFunc(o.acks, func(a ack) bool {
		if log.has(a.lsn, a.sum) {
			return false
		}
		i := slices.IndexFunc(o.excuses, func(e excuse) bool { return !a.at.After(e.until) && !e.log.has(a.lsn, a.sum) })
		if i < 0 {
			o.fail("LSN %d of epoch %d was acknowledged at %v, and is lost", a.lsn, a.epoch, a.at.Sub(o.began))
		} else {
			v.excused[o.excuses[i].kind]++
		}
		return true
	})
	v.acks = len(o.acks)
}

// operate runs one seed: a first start, and two mistakes.
func operate(t *testing.T, seed uint64, without int, foreign []contents) (v verdict) {
	t.Helper()
	v.excused = map[string]int{}
	command := repeatTest(t, fmt.Sprintf("-sim.seed=%d", seed), "-sim.operators=1")
	defer watch(command, 0)()
	replay.Test(t, seed, func(*testing.T) {
		o := &operator{rng: rand.New(rand.NewPCG(seed, 4)), without: without, foreign: foreign,
			refused: map[protocol.NodeID]error{}, kept: map[protocol.NodeID]wal{}, lost: map[protocol.NodeID]bool{},
			repairs: map[protocol.NodeID]func(){}, ordered: map[protocol.NodeID]bool{}}
		s := Script{Nodes: pick(o, 3, 3, 3, 3, 3, 5), Seed: seed, Witness: o.rng.IntN(3) == 0, Snapshots: o.rng.IntN(4) == 0}
		// These invariants assume that disks keep their contents, and that there is one cluster.
		o.cluster = newCluster(s, Options{tolerate: []string{"I1", "I2", "I3", "I5", "I6"}, broken: switchedOff[without]})
		o.identified = o.rng.IntN(3) > 0
		o.onAck = func(m mark) {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.acks = append(o.acks, ack{m, time.Now()})
		}
		defer o.end()
		for _, id := range o.nodes() {
			o.tasks.Go(func() { o.client(id) })
		}
		mistakes := []func(protocol.NodeID){o.oldImage, o.oldImage, o.halfEmptied, o.foreignDisk, o.clone, o.meddle, o.meddle}
		primary := protocol.NoNode
		for _, step := range []func(protocol.NodeID){o.firstStart, pick(o, mistakes...),
			pick(o, append(mistakes, o.recovery, o.recovery)...)} {
			step(primary)
			if primary = o.heal(); primary == protocol.NoNode {
				break
			}
			o.audit(primary, &v)
		}
		if found := o.ledger.found(); len(found) > 0 {
			v.violation = found[0]
			v.history = fmt.Sprintf("%v, identities: %v\n%s\n\n%s", s, o.identified,
				strings.Join(o.ledger.soFar().History, "\n"), command)
		}
	})
	return v
}

// No step of an operator loses an acknowledged write without an excuse, or destroys another database, and the
// advice of the nodes always leads to one primary.
//
//test:long
func TestOperator(t *testing.T) {
	foreign := foreignDisks(t)
	acks, failed, excused := 0, 0, map[string]int{}
	for i := range uint64(*operatorSeeds) {
		v := operate(t, *firstSeed+i, 0, foreign)
		acks += v.acks
		for kind, n := range v.excused {
			excused[kind] += n
		}
		if v.violation != "" {
			t.Errorf("-sim.seed=%d: %s\n%s", *firstSeed+i, v.violation, v.history)
			if failed++; failed == 8 {
				t.FailNow()
			}
		}
	}
	t.Logf("%d seeds, %d failed; %d acknowledged writes kept; lost: %v", *operatorSeeds, failed, acks, excused)
	if acks < *operatorSeeds {
		t.Error("too few writes were acknowledged, so the test shows nothing")
	}
}

// switchedOff has what the surroundings of the nodes do to switch a rule off. For rules 4 to 7, the operator's
// commands also leave out their checks.
var switchedOff = map[int]defects{
	1: {clusterIgnored: true},
	2: {anyDatabaseFollows: true},
	3: {positionsForgotten: true},
}

func TestOperatorNeedsEveryRule(t *testing.T) {
	withoutRaceDetector(t)
	foreign := foreignDisks(t)
	for rule, symptom := range map[int]string{1: "another cluster", 2: "without an order", 3: "is lost", 4: "is lost",
		5: "is lost", 6: "restore", 7: "advice"} {
		t.Run(fmt.Sprint(rule), func(t *testing.T) {
			for seed := range uint64(2 * drawnTries) {
				if v := operate(t, seed, rule, foreign); strings.Contains(v.violation, symptom) {
					t.Logf("noticed with seed %d: %s", seed, v.violation)
					return
				}
			}
			t.Error("not noticed")
		})
	}
}
