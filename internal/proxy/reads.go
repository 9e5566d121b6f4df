package proxy

import (
	"context"
	"errors"
	"iter"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// DefaultReadWait is the default of ReadConfig.Wait.
	DefaultReadWait = 5 * time.Second
	// MinReadLag is the lowest ReadConfig.MaxLag. The nodes report their positions only a few times in a second.
	MinReadLag = time.Second

	// tripPoll is the time between two measurements of the round trip to a node. The first tripsAtOnce come without it.
	tripPoll    = 5 * time.Second
	tripsAtOnce = 4
	// tripMemory is the number of measurements of which the shortest counts.
	tripMemory = 12
)

// ReadConfig configures the address for reads. Only Listener is required.
type ReadConfig struct {
	Listener net.Listener // Serve closes it
	// MaxLag is how old the data of a replica may be when a transaction begins there. 0 means no bound.
	MaxLag time.Duration
	// Fallback lets sessions use the primary while no replica can have them.
	Fallback bool
	// OwnWrites makes each transaction see the commits that the proxy has acknowledged before it began.
	OwnWrites bool
	// Wait limits how long a transaction waits for a replica to replay them.
	Wait time.Duration
}

// readNode is a Node that knows about reads. *api.Client implements it.
type readNode interface {
	WatchReads(ctx context.Context, parks bool) iter.Seq2[api.ReadState, error]
	Reads(ctx context.Context, until protocol.Position) (api.ReadState, error)
	Probe(ctx context.Context, name string) (api.Probe, error)
}

// reads is the address for reads. Its sessions belong to a Proxy of their own, whose view says only whether any server
// takes them. Which one they use is decided here.
type reads struct {
	cfg     ReadConfig
	main    *Proxy // of the primary's address
	front   *Proxy
	writes  writes
	workers sync.WaitGroup
	running context.Context // of Serve

	mu       sync.Mutex
	sources  sources
	outdated bool // a node has said that it does not know the routes for reads
}

func newReads(main *Proxy, cfg ReadConfig) *reads {
	r := &reads{cfg: cfg, main: main, front: newProxy(main.cfg, main.liveness)}
	r.sources = sources{cfg: cfg, log: main.log, replicas: map[protocol.NodeID]*source{}}
	r.writes.known.Store(new(covered))
	r.front.reads, r.front.metrics, r.front.feed.changed = r, main.metrics, func() {}
	main.feed.also, main.feed.changed = r.follow, func() { main.rouse(); r.update(nil) }
	main.metrics.registry.MustRegister(r)
	r.update(nil)
	return r
}

// update changes what is known, judges all servers again, and wakes the sessions that wait for one.
func (r *reads) update(change func(*sources)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if change != nil {
		change(&r.sources)
	}
	changed, open := r.sources.judge(r.main.feed.view.Load(), r.writes.unplaced())
	f := r.front.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if next := *f.view.Load(); changed || next.phase != api.PhaseServing {
		if next.phase, next.admission, next.address = api.PhaseServing, admitAll, ""; open {
			next.address = "any"
		}
		f.publish(next)
	}
}

// run counts the time and the sessions of each server, until ctx ends.
func (r *reads) run(ctx context.Context) {
	for warned := false; sleep(ctx, readTick); {
		counts := map[*source]int{}
		r.eachLink(func(_ *session, l *link) {
			counts[l.seat.source]++
			if now := l.seat.source.standing.Load(); now.obstacle == "" {
				l.seat.life.Store(now.life)
			}
		})
		r.update(func(all *sources) { all.tick(r.main.feed.view.Load(), counts) })
		if r.writes.unplaced() { // so that reads can go on if the primary is lost
			r.askPrimary()
		}
		if err := r.impossible(); err != nil && !warned {
			warned = true
			r.main.log.Warn("the address for reads refuses all sessions", "reason", err)
		}
	}
}

// impossible returns an error if the cluster's database cannot be read on replicas.
func (r *reads) impossible() error {
	if engine := r.main.feed.view.Load().engine; engine != "" && engine != enginePostgres {
		return failure(codeUnsupported, "the engine %s has no replicas to read: use the address for the primary", engine)
	}
	return nil
}

// eachLink calls f for each session that has a server, with the session's mu held.
func (r *reads) eachLink(f func(*session, *link)) {
	for _, s := range r.front.sessions.all() {
		s.mu.Lock()
		if !s.ended && !s.link.gone() {
			f(s, s.link)
		}
		s.mu.Unlock()
	}
}

// follow keeps a stream about the reads of one node open.
func (r *reads) follow(ctx context.Context, p *peer) {
	node, knows := p.Node.(readNode)
	if !knows {
		return
	}
	var measuring sync.WaitGroup
	defer measuring.Wait()
	measuring.Go(func() { r.measure(ctx, p, node) })
	for warned := false; ctx.Err() == nil && !p.shared.Load(); {
		err := r.read(ctx, p, node)
		if err == nil {
			continue
		}
		pause, answer := reconnectPause, new(api.Error)
		outdated := errors.As(err, &answer) && answer.Status == http.StatusNotFound
		if outdated {
			if pause = membersPoll; !warned {
				r.main.log.Warn("a node of an older release gets no reads: upgrade it", "error", err)
			}
			warned = true
		}
		r.update(func(all *sources) { all.lose(p); r.outdated = outdated })
		sleep(ctx, pause)
	}
}

// read reads one stream. It returns no error if it has closed the stream itself, or ctx has ended.
func (r *reads) read(ctx context.Context, p *peer, node readNode) error {
	var vacating sync.WaitGroup
	defer vacating.Wait()
	open, hangUp := context.WithCancel(ctx)
	defer hangUp()
	awaited := false
	for state, err := range node.WatchReads(open, true) {
		if err != nil {
			return err
		}
		if p.answered(state.Node); p.shared.Load() { // the member's own address takes over
			return nil
		}
		var src *source
		r.update(func(all *sources) { src = all.hear(p, state, time.Now()) })
		if state.Awaited && !awaited {
			awaited = true
			vacating.Go(func() {
				defer hangUp()
				for src.standing.Load().leaving && r.vacate(src) > 0 && sleep(open, drainPoll) {
					continue
				}
			})
		}
	}
	if open.Err() == nil {
		return errStreamEnded
	}
	return nil
}

// measure keeps the round trip to a node current.
func (r *reads) measure(ctx context.Context, p *peer, node readNode) {
	var trips []time.Duration
	for pause := time.Duration(0); sleep(ctx, pause); {
		began := time.Now()
		if _, err := node.Probe(ctx, api.ProbeHealth); err != nil {
			pause = membersPoll / 4
			continue
		}
		trips = append(trips[max(0, len(trips)+1-tripMemory):], time.Since(began))
		p.trip.Store(int64(max(slices.Min(trips), 1)))
		if pause = 0; len(trips) >= tripsAtOnce {
			pause = tripPoll
		}
	}
}

// vacate makes the idle sessions of a server that is leaving give up their links. It returns how many have one.
func (r *reads) vacate(src *source) (left int) {
	r.eachLink(func(s *session, l *link) {
		if l.seat.source != src {
			return
		}
		if left++; s.flow.idle() && !s.lingers() && l.seat.departing.CompareAndSwap(false, true) {
			r.workers.Go(func() {
				defer l.seat.departing.Store(false)
				ctx, cancel := context.WithTimeout(s.ctx, s.proxy.cfg.Wait)
				defer cancel()
				s.gate.Lock()
				s.gate.unasked = true
				departed := s.depart(ctx, l)
				if s.gate.Unlock(); !departed {
					sleep(ctx, retryDelay)
				}
			})
		}
	})
	return left
}

// vacatePrimary is vacate for the sessions that have fallen back to the primary, or whose replica was promoted. r may
// be nil.
func (r *reads) vacatePrimary() (left int) {
	if r == nil {
		return 0
	}
	r.mu.Lock()
	servers := []*source{r.sources.primary, r.sources.replicas[r.main.feed.view.Load().primary]}
	r.mu.Unlock()
	for _, src := range servers {
		if src != nil {
			left += r.vacate(src)
		}
	}
	return left
}

// with calls f with the servers, for what changes no verdict.
func (r *reads) with(f func(*sources)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.sources)
}

// shortage returns the error for a session that has waited for a server in vain.
func (r *reads) shortage(last error) *sqlError {
	r.mu.Lock()
	defer r.mu.Unlock()
	reasons := r.sources.obstacles()
	if r.outdated {
		reasons += "; a node has an older release"
	}
	if last != nil {
		reasons += "; " + last.Error()
	}
	advice := "see aiondb-ha nodes"
	if !r.cfg.Fallback {
		advice += ", or give the proxy --read-fallback"
	}
	return failure(codeNotNow, "no replica within %v, and nothing was sent (%s): %s", r.front.cfg.Wait, reasons, advice)
}

// Collect implements prometheus.Collector.
func (r *reads) Collect(to chan<- prometheus.Metric) {
	replicas, sessions := 0, map[protocol.NodeID]int{}
	r.with(func(all *sources) {
		for id, s := range all.replicas {
			if sessions[id] = 0; s.standing.Load().obstacle == "" {
				replicas++
			}
		}
	})
	r.eachLink(func(_ *session, l *link) { sessions[l.seat.source.node]++ })
	to <- prometheus.MustNewConstMetric(readReplicas, prometheus.GaugeValue, float64(replicas))
	for id, n := range sessions {
		to <- prometheus.MustNewConstMetric(readSessions, prometheus.GaugeValue, float64(n), id.String())
	}
}

var (
	readReplicas = prometheus.NewDesc("aiondb_ha_proxy_read_replicas", "Replicas that take reads.", nil, nil)
	readSessions = prometheus.NewDesc("aiondb_ha_proxy_read_sessions",
		"Sessions of the address for reads, by the node of their server.", []string{"node"}, nil)
)

// Describe implements prometheus.Collector.
func (r *reads) Describe(to chan<- *prometheus.Desc) {
	to <- readReplicas
	to <- readSessions
}
