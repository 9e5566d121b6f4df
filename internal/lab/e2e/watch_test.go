package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// watchEnv is how many watchers TestWatchers has. See make watch-test.
	watchEnv = "AIONDB_E2E_WATCHERS"
	// watchChanges is how often the leader changes meanwhile.
	watchChanges = 20
	// watchWriters is the number of clients that write at the same time.
	watchWriters = 32
	// watchRounds is how often the throughput is measured with watchers, and how often without.
	// Each measurement takes watchRound.
	watchRounds = 9
	watchRound  = 3 * time.Second
	// maxWatchCost is the part of the throughput of writes that the watchers may cost.
	maxWatchCost = 0.2
	// lastValue begins the last value of every key.
	lastValue = "end"
)

// topics are the keys of the test. Each has a watcher of its own.
type topics struct {
	t      *testing.T
	client *api.Client
	n      int
	done   atomic.Int64 // acknowledged writes

	mu    sync.Mutex
	acked [][]uint64 // revisions, by topic
}

func (w *topics) prefix(topic int) string { return fmt.Sprintf("topic-%04d/", topic) }

// write sets the key of a topic and reports whether that was acknowledged. No two writes have the same
// value, because the second would not be an update.
func (w *topics) write(ctx context.Context, topic int, value string) bool {
	result, err := w.client.Put(ctx, w.prefix(topic)+"key", []byte(value))
	if err != nil {
		return false
	}
	w.done.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked[topic] = append(w.acked[topic], result.Index)
	return true
}

// load writes to random topics until ctx ends.
func (w *topics) load(ctx context.Context) {
	var writers sync.WaitGroup
	for id := range watchWriters {
		writers.Go(func() {
			r := rand.New(rand.NewPCG(uint64(id), uint64(time.Now().UnixNano())))
			for ctx.Err() == nil {
				w.write(ctx, r.IntN(w.n), fmt.Sprintf("%100d-%d", time.Now().UnixNano(), id))
			}
		})
	}
	writers.Wait()
}

// watch starts a watcher for each topic, and returns when all have begun. wait returns the revisions that
// they have seen, when each of them has seen lastValue or ctx has ended.
func (w *topics) watch(ctx context.Context) (wait func() [][]uint64) {
	w.t.Helper()
	seen := make([][]uint64, w.n)
	var all, begun sync.WaitGroup
	for topic := range w.n {
		begun.Add(1)
		all.Go(func() {
			begin := sync.OnceFunc(begun.Done)
			defer begin()
			// The first update is there already, so that its arrival shows that the watcher has begun.
			for update, err := range w.client.Watch(ctx, w.prefix(topic), api.From(w.latest(topic))) {
				if err != nil {
					if answer := (*api.Error)(nil); errors.As(err, &answer) && answer.Code == api.CodeCompacted {
						w.t.Errorf("watcher %d: %v", topic, err)
					}
					continue
				}
				begin()
				if seen[topic] = append(seen[topic], update.Revision); strings.HasPrefix(string(update.Value), lastValue) {
					return
				}
			}
		})
	}
	begun.Wait()
	return func() [][]uint64 { all.Wait(); return seen }
}

// latest returns the latest acknowledged revision of a topic.
func (w *topics) latest(topic int) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acked[topic][len(w.acked[topic])-1]
}

// rate returns the acknowledged writes in a second.
func (w *topics) rate(ctx context.Context) float64 {
	ctx, cancel := context.WithTimeout(ctx, watchRound)
	defer cancel()
	before, start := w.done.Load(), time.Now()
	w.load(ctx)
	return float64(w.done.Load()-before) / time.Since(start).Seconds()
}

func (w *topics) writeAll(ctx context.Context, value string) {
	w.t.Helper()
	var writers sync.WaitGroup
	for first := range watchWriters {
		writers.Go(func() {
			for topic := first; topic < w.n; topic += watchWriters {
				for n := 0; !w.write(ctx, topic, fmt.Sprint(value, n)) && ctx.Err() == nil; n++ {
				}
			}
		})
	}
	writers.Wait()
	if ctx.Err() != nil {
		w.t.Fatal("the cluster takes no writes")
	}
}

// Many watchers, each of its own prefix, see every write once and in order while the leader changes again
// and again. They cost few writes.
func TestWatchers(t *testing.T) {
	watchers, _ := strconv.Atoi(os.Getenv(watchEnv))
	if watchers == 0 {
		t.Skip("takes minutes: make watch-test")
	}
	c := newClusterWith(t, localcluster.Config{Nodes: 3, Env: patient})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	settle(t, c)
	var addresses []string
	for _, n := range c.Nodes() {
		addresses = append(addresses, n.APIAddr)
	}
	client, err := api.NewClient(api.Config{Addresses: addresses})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	w := &topics{t: t, client: client, n: watchers, acked: make([][]uint64, watchers)}
	ctx := within(t, 20*time.Minute)
	w.writeAll(ctx, "begin")

	// What else runs on the machine changes the rates, so each is compared with its neighbor.
	var costs, rates []float64
	for round := range watchRounds {
		var rate [2]float64 // without watchers, with watchers
		for turn := range rate {
			which := (round + turn) % len(rate)
			watching, stop := context.WithCancel(ctx)
			wait := func() [][]uint64 { return nil }
			if which == 1 {
				wait = w.watch(watching)
			}
			rate[which] = w.rate(ctx)
			stop()
			wait()
		}
		costs, rates = append(costs, 1-rate[1]/rate[0]), append(rates, rate[0])
	}
	slices.Sort(costs)
	slices.Sort(rates)
	cost := costs[watchRounds/2]
	t.Logf("%.0f writes per second; %d watchers cost %.1f %% of them (medians; from %.1f to %.1f %%)",
		rates[watchRounds/2], watchers, 100*cost, 100*costs[0], 100*costs[watchRounds-1])

	start := make([]uint64, watchers)
	for topic := range start {
		start[topic] = w.latest(topic)
	}
	wait := w.watch(ctx)
	writing, stop := context.WithCancel(ctx)
	var load sync.WaitGroup
	load.Go(func() { w.load(writing) })
	for i := range watchChanges {
		changeLeader(ctx, t, c, i%2 == 0)
	}
	stop()
	load.Wait()
	w.writeAll(ctx, lastValue)
	updates, missed, repeated, unfinished := 0, 0, 0, 0
	for topic, revisions := range wait() {
		if updates += len(revisions); ctx.Err() != nil || len(revisions) < 2 { // the first and the last
			unfinished++
		}
		for i := 1; i < len(revisions); i++ {
			if revisions[i] <= revisions[i-1] {
				repeated++
			}
		}
		slices.Sort(revisions)
		for _, r := range w.acked[topic] {
			_, there := slices.BinarySearch(revisions, r)
			if ended := len(revisions) > 0 && r > revisions[len(revisions)-1]; !there && !ended && r >= start[topic] {
				missed++
			}
		}
	}
	t.Logf("%d watchers received %d updates during %d changes of the leader: %d missed, %d repeated or out of order",
		watchers, updates, watchChanges, missed, repeated)
	if missed > 0 || repeated > 0 || unfinished > 0 {
		t.Error("watchers must see every write once and in order")
	}
	if cost > maxWatchCost {
		t.Errorf("the watchers cost %.1f %% of the writes, want at most %.0f %%", 100*cost, 100*maxWatchCost)
	}
}

// changeLeader makes another node leader and primary: it kills the old one and starts it again, or asks it
// to hand over.
func changeLeader(ctx context.Context, t *testing.T, c *localcluster.Cluster, kill bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	old, err := c.WaitWhole(ctx)
	switch {
	case err != nil:
	case kill:
		if err = c.Kill(old.NodeID); err == nil {
			_, err = c.WaitPrimary(ctx, old.Epoch)
			err = errors.Join(err, c.Start(old.NodeID))
		}
	default:
		err = c.Switchover(ctx, old.NodeID, protocol.NoNode)
		if now, changed := c.WaitPrimary(ctx, old.Epoch); changed == nil && now.Epoch > old.Epoch {
			err = nil // perhaps another node than the chosen one took over
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}
