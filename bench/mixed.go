package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// The mixed load simulates Raft. One goroutine appends batches, most of them small,
// as Raft's main loop does. Sometimes it deletes entries at the end first, as after
// a conflict with a new leader. Another goroutine deletes old entries when there
// are too many, as the snapshotter does. Readers read near the end.
const (
	mixedSize     = 512
	mixedReaders  = 3
	mixedMaxBatch = 32
	mixedKeep     = 1500 // entries that remain after a deletion at the front
	mixedCutAt    = 2000 // entries that trigger one
	conflictOdds  = 50   // one in this many batches follows a deletion at the end
	conflictMax   = 8    // maximum number of entries deleted at the end
)

// mixedOps lists the operations of the mixed load in the order of the rows.
var mixedOps = []string{"StoreLogs", "GetLog", "DeleteRange, front", "DeleteRange, tail"}

// latencies contains the latencies of one store, by operation and round.
type latencies struct {
	mu     sync.Mutex
	rounds map[string][][]float64
}

func (l *latencies) begin() {
	for _, op := range mixedOps {
		l.rounds[op] = append(l.rounds[op], nil)
	}
}

func (l *latencies) note(op string, took ...float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := len(l.rounds[op]) - 1
	l.rounds[op][last] = append(l.rounds[op][last], took...)
}

// calls counts the calls of an operation in the present round.
func (l *latencies) calls(op string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.rounds[op][len(l.rounds[op])-1])
}

// mixedLoad measures the mixed load on all stores in turn.
func mixedLoad(b *bench) error {
	for _, p := range payloadKinds {
		err := b.step("mixed/"+p.name, func(dir string) error {
			all := map[string]*latencies{}
			var cs []contender
			for _, k := range kinds {
				l, err := openLane(k, filepath.Join(dir, k.name), p.make(mixedSize))
				if err == nil {
					defer func() { _ = l.close() }()
					err = l.fillTo(mixedKeep)
				}
				if err != nil {
					cs = append(cs, broken(k.name, err))
					continue
				}
				lat := &latencies{rounds: map[string][][]float64{}}
				all[k.name] = lat
				cs = append(cs, contender{k.name, func(r int) (float64, error) {
					lat.begin()
					return 0, mixedRound(l, r, b.scale, lat)
				}})
			}
			b.addMixed(fmt.Sprintf("A load like Raft's, %s, %s", sizeText(mixedSize), p.name),
				alternate(b.scale.rounds, cs), all)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// mixedRound runs the mixed load until it has the appends and reads of a scale.
func mixedRound(l *lane, r int, s scale, lat *latencies) error {
	cut := make(chan struct{}, 1)
	snapshotter := make(chan error, 1)
	go func() { snapshotter <- l.cutFronts(cut, lat) }()
	err := beside(mixedReaders, l.followEnd(lat), func() error { return l.appendMixed(r, s.batches, cut, lat) })
	for err == nil && lat.calls("GetLog") < s.leastReads {
		err = beside(mixedReaders, l.followEnd(lat), func() error { return l.appendMixed(r, 1, cut, lat) })
	}
	close(cut)
	if cutErr := <-snapshotter; err == nil {
		err = cutErr
	}
	if err == nil {
		err = l.checkEnds()
	}
	return err
}

func (l *lane) appendMixed(r, batches int, cut chan<- struct{}, lat *latencies) error {
	rng := rand.New(rand.NewPCG(5, uint64(r))) //nolint:gosec // G115: a count
	for range batches {
		if rng.IntN(conflictOdds) == 0 {
			if err := l.conflict(1+rng.Uint64N(conflictMax), lat); err != nil {
				return err
			}
		}
		n := 1 + int(rng.ExpFloat64()*3)
		took, err := l.append(min(n, mixedMaxBatch))
		if err != nil {
			return err
		}
		lat.note("StoreLogs", float64(took))
		if l.last.Load()-l.first.Load() >= mixedCutAt {
			select {
			case cut <- struct{}{}:
			default: // already triggered
			}
		}
	}
	return nil
}

// conflict deletes the last n entries.
func (l *lane) conflict(n uint64, lat *latencies) error {
	last := l.last.Load()
	l.conflicts.Add(1) // first, so that readers know why an entry is missing
	l.last.Store(last - n)
	start := time.Now()
	err := l.store.DeleteRange(last-n+1, last)
	lat.note("DeleteRange, tail", float64(time.Since(start)))
	l.term++
	return err
}

// cutFronts deletes old entries after every signal on cut.
func (l *lane) cutFronts(cut <-chan struct{}, lat *latencies) error {
	for range cut {
		first, last := l.first.Load(), l.last.Load()
		if last-first < mixedCutAt {
			continue
		}
		to := last - mixedKeep
		l.first.Store(to + 1)
		start := time.Now()
		if err := l.store.DeleteRange(first, to); err != nil {
			return fmt.Errorf("DeleteRange of %d to %d: %w", first, to, err)
		}
		lat.note("DeleteRange, front", float64(time.Since(start)))
	}
	return nil
}

// followEnd returns a burst that reads consecutive entries near the end. An entry
// may be missing only if it was deleted meanwhile.
func (l *lane) followEnd(lat *latencies) burst {
	return func(rng *rand.Rand) error {
		took := make([]float64, 0, burstLen)
		conflicts, last := l.conflicts.Load(), l.last.Load()
		from := last - min(last-1, 200)
		from += rng.Uint64N(last - from + 1)
		for index := from; index <= last && len(took) < burstLen; index++ {
			var log raft.Log
			start := time.Now()
			err := l.store.GetLog(index, &log)
			took = append(took, float64(time.Since(start)))
			if errors.Is(err, raft.ErrLogNotFound) && (index < l.first.Load() || conflicts != l.conflicts.Load()) {
				break
			}
			if err != nil {
				return fmt.Errorf("GetLog of %d: %w", index, err)
			}
			if err := l.check(&log, index); err != nil {
				return err
			}
		}
		lat.note("GetLog", took...)
		return nil
	}
}

// addMixed adds the rows of the mixed load. The percentiles are over all rounds.
// The ratios are between percentiles of the same round, if every round has enough
// calls.
func (b *bench) addMixed(group string, outcome []series, all map[string]*latencies) {
	for _, op := range mixedOps {
		for _, p := range []struct {
			name  string
			q     float64
			least int // minimum number of calls
		}{{"p50", 0.5, 5}, {"p99", 0.99, 100}, {"p99.9", 0.999, 1000}} {
			var pooled, byRound []series
			enough := false
			for _, s := range outcome {
				one, each := series{name: s.name, err: s.err}, series{name: s.name, err: s.err}
				if lat := all[s.name]; lat != nil && s.err == nil {
					rounds := lat.rounds[op][len(lat.rounds[op])-b.scale.rounds:]
					one.values, one.err = percentile(slices.Concat(rounds...), p.q, p.least)
					enough = enough || one.err == nil
					for _, r := range rounds {
						if v, err := percentile(r, p.q, p.least); err == nil {
							each.values = append(each.values, v...)
						}
					}
				}
				pooled, byRound = append(pooled, one), append(byRound, each)
			}
			if !enough {
				continue
			}
			r := makeRow(group, op+", "+p.name, nanoseconds, pooled)
			for peer, ratio := range makeRow(group, "", nanoseconds, byRound).Ratios {
				if ratio.N == b.scale.rounds {
					r.Ratios[peer] = ratio
				}
			}
			if op == "StoreLogs" && p.q <= 0.99 {
				r.Goals = []goal{r.judge(atMost(1, nameWAL))}
			}
			b.add(r)
		}
	}
}

// percentile returns a slice with one value, or an error if there are too few calls.
func percentile(took []float64, q float64, least int) ([]float64, error) {
	if len(took) < least {
		return nil, fmt.Errorf("too few calls: %d", len(took))
	}
	slices.Sort(took)
	return []float64{quantile(took, q)}, nil
}
