package schedule

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var (
	onA       = Scope{Tables: []string{"a"}}
	onB       = Scope{Tables: []string{"b"}}
	onAll     = Scope{All: true}
	sequences = Scope{Sequences: true}
)

// story is a Schedule with a clock.
type story struct {
	*Schedule[int]
	t   *testing.T
	now time.Time
}

type granted = Decision[int]

func newStory(t *testing.T) *story { return &story{Schedule: New[int](), t: t} }

func (s *story) after(d time.Duration, want ...granted) {
	s.t.Helper()
	s.now = s.now.Add(d)
	if got := s.Decide(s.now); !slices.Equal(got, want) {
		s.t.Fatalf("got %v, want %v", got, want)
	}
}

func (s *story) gets(owner int, mode Mode, scope Scope, want Mode) {
	s.t.Helper()
	s.Claim(owner, mode, scope, s.now)
	s.after(0, granted{owner, want})
}

func (s *story) waits(owner int, mode Mode, scope Scope) {
	s.t.Helper()
	s.Claim(owner, mode, scope, s.now)
	s.after(0)
}

func TestIdleTransactionDelaysNobody(t *testing.T) {
	s := newStory(t)
	s.gets(1, Write, onA.With(sequences), Write)
	s.gets(2, Direct, onB.With(sequences), Direct)
	s.gets(3, Direct, onA, Wrapped)
	s.gets(3, Commit, Scope{}, Commit)
}

func TestWrappedInsertsDoNotKeepEachOtherWrapped(t *testing.T) {
	s := newStory(t)
	s.gets(1, Wrapped, onA, Wrapped)
	s.waits(2, Append, onA)
	s.waits(3, Append, onA)
	s.gets(1, Commit, Scope{}, Commit)
	s.Leave(1)
	s.after(0, granted{2, Append}, granted{3, Append})
}

func TestInsertsOfDifferentKeysOverlap(t *testing.T) {
	s, with := newStory(t), func(keys ...uint64) Scope { return Scope{Tables: onA.Tables, Keys: keys} }
	s.gets(1, Direct, with(1, 3), Direct)
	s.gets(2, Direct, with(2), Direct)
	s.waits(3, Direct, with(3, 4))
	s.waits(4, Direct, onA)
	s.Leave(1)
	s.after(0, granted{3, Direct})
}

func TestLongStatementLosesItsTurn(t *testing.T) {
	s := newStory(t)
	s.gets(1, Wrapped, onAll, Wrapped)
	s.waits(2, Direct, onA)
	s.after(Slice, granted{2, Wrapped})
}

// The wrapped statement may wait for a lock of the transaction.
func TestTransactionOvertakesWhatMayWaitForIt(t *testing.T) {
	s := newStory(t)
	s.gets(1, Write, onA, Write)
	s.gets(2, Wrapped, onA, Wrapped)
	s.waits(3, Alone, onAll)
	s.gets(1, Write, onB, Write)
	s.gets(1, Commit, Scope{}, Commit)
}

func TestReaderThatLocksGetsNoBareStatementInItsWay(t *testing.T) {
	s := newStory(t)
	s.Lock(1, s.now)
	if s.gets(2, Append, onA, Wrapped); s.Written(1) {
		t.Error("the reader's commit would wait")
	}
}

func TestPreparedTransactionKeepsItsClaims(t *testing.T) {
	s := newStory(t)
	s.gets(1, Write, onA, Write)
	s.Share(1, 9)
	s.Leave(1)
	s.gets(1, Direct, onA, Wrapped)
}

func TestTimeoutRefuses(t *testing.T) {
	s := newStory(t)
	s.gets(1, Direct, onA, Direct)
	s.waits(2, Alone, onAll)
	s.waits(3, Direct, onB)
	s.after(Slice, granted{3, Direct})
	s.after(StallTimeout, granted{2, Refused})
}

// server is a model of AionDB with its three races. Table 0 has no key.
type server struct {
	nextTuple [3]int
	tuples    map[[2]int]bool
	keys      map[[2]int]bool
	revision  int
	clients   [5]client
	faults    map[string]bool
}

type row struct{ table, tuple, key int }

// client runs one step at a time, while it has no claim that waits.
type client struct {
	steps    []func()
	waits    bool
	mode     Mode
	reserved []row
	revision int // of the sequences when it took a value; 0 if it has not
}

func (s *server) conflicts(rows ...row) bool {
	return slices.ContainsFunc(rows, func(r row) bool { return r.table > 0 && s.keys[[2]int{r.table, r.key}] })
}

func (s *server) store(rows ...row) {
	for _, r := range rows {
		if s.tuples[[2]int{r.table, r.tuple}] {
			s.faults["a lost row"] = true
		}
		if s.conflicts(r) {
			s.faults["a duplicate key"] = true
		}
		s.tuples[[2]int{r.table, r.tuple}], s.keys[[2]int{r.table, r.key}] = true, true
		s.nextTuple[r.table] = max(s.nextTuple[r.table], r.tuple+1)
	}
}

// fastPath returns the steps of an INSERT outside a transaction.
func (s *server) fastPath(r row, serial bool) []func() {
	var passed bool
	var revision int
	return []func(){func() {
		r.tuple, passed, revision = s.nextTuple[r.table], !s.conflicts(r), s.revision
		s.nextTuple[r.table]++
	}, func() {
		if passed {
			s.store(r)
		}
	}, func() {
		if passed && serial {
			if s.revision++; s.revision != revision+1 {
				s.faults["a refused row"] = true
			}
		}
	}}
}

func (s *server) reserve(c *client, r row, serial bool) {
	r.tuple = s.nextTuple[r.table]
	for i := range s.clients {
		for _, other := range s.clients[i].reserved {
			if other.table == r.table {
				r.tuple = max(r.tuple, other.tuple+1)
			}
		}
	}
	if c.reserved = append(c.reserved, r); serial && c.revision == 0 {
		c.revision = s.revision
	}
}

func (s *server) commit(c *client) []func() {
	var passed bool
	return []func(){func() {
		passed = !s.conflicts(c.reserved...) && (c.revision == 0 || c.revision == s.revision)
	}, func() {
		if passed {
			s.store(c.reserved...)
			s.revision += min(c.revision, 1)
		}
		c.reserved = nil
	}}
}

// simulation runs random clients on a server. The schedule is nil if it is off.
type simulation struct {
	server
	schedule *Schedule[int]
	random   *rand.Rand
	now      time.Time
}

func (s *simulation) claim(i int, mode Mode, scope Scope) func() {
	return func() {
		if s.clients[i].mode = mode; s.schedule != nil {
			s.clients[i].waits = true
			s.schedule.Claim(i, mode, scope, s.now)
		}
	}
}

func (s *simulation) insert(key int) (row, bool, Scope) {
	r, serial := row{table: s.random.IntN(3), key: key}, s.random.IntN(3) == 0
	if s.random.IntN(8) == 0 {
		return r, serial, onAll
	}
	return r, serial, Scope{Sequences: serial, Tables: []string{fmt.Sprint(r.table)}}
}

// plan gives a client its next statement or transaction.
func (s *simulation) plan(i, key int) {
	c, mode := &s.clients[i], []Mode{Direct, Direct, Direct, Wrapped, Write, Write, Alone}[s.random.IntN(7)]
	r, serial, scope := s.insert(key)
	if mode == Direct && r.table == 0 && !serial && !scope.All {
		mode = Append
	} else if mode == Direct && !serial && !scope.All && s.random.IntN(4) > 0 {
		r.key += s.random.IntN(2)
		scope.Keys = []uint64{uint64(r.key)}
	}
	c.steps = []func(){s.claim(i, mode, scope), func() {
		if c.mode.bare() {
			c.steps = s.fastPath(r, serial)
			return
		}
		if s.reserve(c, r, serial); c.mode == Write {
			r, serial, scope := s.insert(key + 1)
			c.steps = []func(){s.claim(i, Write, scope), func() { s.reserve(c, r, serial) }}
		}
		c.steps = append(append(c.steps, s.claim(i, Commit, Scope{})), s.commit(c)...)
	}}
}

// simulate returns the faults of a run. Without time, no timeout hides a deadlock.
func simulate(seed uint64, schedule *Schedule[int], timed bool) map[string]bool {
	s := &simulation{schedule: schedule, random: rand.New(rand.NewPCG(seed, 0)),
		server: server{tuples: map[[2]int]bool{}, keys: map[[2]int]bool{}, faults: map[string]bool{}, revision: 1}}
	for step := range 1000 {
		i := s.random.IntN(len(s.clients))
		switch c := &s.clients[i]; {
		case c.waits && (!timed || s.random.IntN(50) > 0):
		case c.waits || len(c.steps) == 0: // it cancels, or is done
			if *c = (client{}); schedule != nil {
				schedule.Leave(i)
			}
			s.plan(i, step/50)
		default:
			next := c.steps[0]
			c.steps = c.steps[1:]
			next()
		}
		if timed && s.random.IntN(20) == 0 {
			s.now = s.now.Add([]time.Duration{Slice / 2, Slice, StallTimeout}[s.random.IntN(3)])
		}
		if schedule != nil {
			s.decide()
		}
	}
	return s.faults
}

func (s *simulation) decide() {
	for _, d := range s.schedule.Decide(s.now) {
		c := &s.clients[d.Owner]
		if c.waits, c.mode = false, d.Mode; d.Mode == Refused {
			c.steps = nil
		}
	}
	if !slices.ContainsFunc(s.clients[:], func(c client) bool { return !c.waits }) {
		s.faults["a deadlock"] = true
	}
}

//test:long
func TestModelOfTheServerMeetsNoRace(t *testing.T) {
	for seed := range uint64(300) {
		if faults := simulate(seed, New[int](), seed%2 == 0); len(faults) > 0 {
			t.Fatalf("seed %d: %v", seed, faults)
		}
	}
	if faults := simulate(1, nil, false); len(faults) != 3 {
		t.Errorf("without a schedule, the model shows only %v", faults)
	}
}
