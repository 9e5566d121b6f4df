package overview

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// fileName is the file with the failovers, in the state directory.
	fileName = "failovers.json"
	// observeEvery is the resolution of the timeline.
	observeEvery = pace.Poll
	// calmSamples is at which of its samples a node looks at a cluster without events. The chart needs one look a second.
	calmSamples = 4
	// After the last of a series of changes, a node asks its peers so often and so far apart. So it leaves the
	// processors to a failover that is under way. A quiet cluster that nobody watches sends nothing.
	exchangesPerChange = 2
	exchangeEvery      = 1500 * time.Millisecond
)

// Config connects a Recorder to its node.
type Config struct {
	Local   protocol.NodeID
	Dir     string // the state directory
	Status  func() api.Status
	Nodes   func() []api.NodeInfo
	Epoch   func() protocol.Epoch // of the primary
	Start   func() Start
	Journal func(after uint64) []failover.Record
	Peers   failover.Peers
	Trips   pace.Trips
	Logger  hclog.Logger
}

// Recorder keeps the history of a running node. It is safe for concurrent use.
type Recorder struct {
	cfg   Config
	saved []failover.Failover // used only by Run

	// Used only by sample:
	samples int
	sampled uint64    // the last record of the journal
	stirred time.Time // when that was new

	mu        sync.Mutex
	history   *history
	journaled uint64                                 // the last record of the journal that history has
	due       int                                    // exchanges that the last change still needs
	next      time.Time                              // when the first of them is due
	warnings  map[protocol.NodeID][]findings.Finding // of the peers that answered last time
	exchanged time.Time                              // when the last exchange ended
	running   chan struct{}                          // closed at the end of the current exchange; nil: none
}

// New returns a recorder with the failovers that the directory has. A damaged file does not
// keep a node from starting: its peers have the same.
func New(cfg Config) *Recorder {
	r := &Recorder{cfg: cfg, history: newHistory(cfg.Local, time.Now()),
		warnings: map[protocol.NodeID][]findings.Finding{}}
	if err := durable.ReadJSON(filepath.Join(cfg.Dir, fileName), &r.saved); err == nil {
		r.history.addFailovers(r.saved)
	} else if !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Warn("cannot read the list of failovers, and takes that of the other nodes", "error", err)
	}
	return r
}

// Run records until ctx ends.
func (r *Recorder) Run(ctx context.Context) {
	var observing sync.WaitGroup
	defer observing.Wait()
	observing.Go(func() { r.every(ctx, observeEvery, r.sample) }) // it must not wait for disk or peers
	r.every(ctx, 2*pace.Poll, func() {
		r.mu.Lock()
		due := r.due > 0 && !time.Now().Before(r.next)
		if due {
			r.due, r.next = r.due-1, time.Now().Add(exchangeEvery)
		}
		r.mu.Unlock()
		if due {
			r.exchange(ctx)
		}
		r.save()
	})
	r.save()
}

func (r *Recorder) every(ctx context.Context, interval time.Duration, do func()) {
	for {
		select {
		case <-time.After(pace.Next(r.cfg.Local, interval)):
			do()
		case <-ctx.Done():
			return
		}
	}
}

// sample observes, but leaves out most looks at a cluster in which nothing has happened lately.
func (r *Recorder) sample() {
	now := time.Now()
	if news := r.cfg.Journal(r.sampled); len(news) > 0 {
		r.sampled, r.stirred = news[len(news)-1].Seq, now
	}
	r.mu.Lock()
	skips := r.samples%calmSamples != 0 && r.due == 0 && now.Sub(r.stirred) > pace.PatienceShort &&
		now.Sub(r.history.observed) <= frozenAfter
	if skips {
		r.history.observed = now
	}
	r.mu.Unlock()
	if r.samples++; !skips {
		r.observe()
	}
}

// observe adds the node's present view to the history, and returns it.
func (r *Recorder) observe() []api.NodeInfo {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.history.start; s.Epoch == 0 || !s.Over { // from then on it does not matter what changes
		r.history.start = r.cfg.Start()
	}
	epoch, nodes := r.cfg.Epoch(), r.cfg.Nodes()
	if epoch == r.cfg.Epoch() && r.history.observe(time.Now(), nodes, epoch) {
		r.due, r.next = exchangesPerChange, time.Now().Add(exchangeEvery)
	}
	return nodes
}

// Failovers returns the latest failovers of the cluster, oldest first, after it has added more.
func (r *Recorder) Failovers(more ...failover.Failover) []failover.Failover {
	r.mu.Lock()
	defer r.mu.Unlock()
	if news := r.cfg.Journal(r.journaled); len(news) > 0 {
		r.journaled = news[len(news)-1].Seq
		more = slices.Concat(more, failover.Failovers(r.cfg.Local, r.cfg.Journal(0)))
	}
	r.history.addFailovers(more)
	return r.history.Failovers
}

// save stores the failovers if they have changed.
func (r *Recorder) save() {
	all := r.Failovers()
	if slices.EqualFunc(all, r.saved, func(a, b failover.Failover) bool {
		return a.Epoch == b.Epoch && a.At.Equal(b.At) && len(a.Steps) == len(b.Steps)
	}) {
		return
	}
	r.saved = all
	if err := durable.ReplaceJSON(filepath.Join(r.cfg.Dir, fileName), all); err != nil {
		r.cfg.Logger.Warn("cannot store the list of failovers; the next one tries again", "error", err)
	}
}

// Overview asks the peers for their records, and returns the result.
func (r *Recorder) Overview(ctx context.Context) Overview {
	r.exchange(context.WithoutCancel(ctx)) // other callers share the answers
	o, failovers := Overview{Nodes: r.observe(), Status: r.cfg.Status()}, r.Failovers()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.warnings[r.cfg.Local] = findings.Firsthand(o.Status)
	now, start := time.Now(), r.history.start
	o.NowMS, o.Failovers = now.UnixMilli(), Describe(failovers, start)
	o.Verdict = start.soften(findings.Judge(o.Status, o.Nodes, r.warnings), o.Status, r.history.uptime(now))
	o.Lanes, o.Progress = r.history.lanes(), maps.Clone(r.history.Progress)
	return o
}
