package torture

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// probeEvery is the time between two probes of a node, and probeTimeout how long a load
	// balancer waits.
	probeEvery   = 25 * time.Millisecond
	probeTimeout = time.Second
	// probeLimit is how long an answer takes at most on a machine that has time for the nodes.
	// Later ones are counted. They are no violation, because other processes may cause them.
	probeLimit = 100 * time.Millisecond
	// maxUnanswered is the share of probes that may get no answer, for the same reason.
	maxUnanswered = 0.1
	// writeTimeout limits a write on a node that says it is primary.
	writeTimeout = 5 * time.Second
	// lockTimedOut ends PostgreSQL's error after a lock_timeout.
	lockTimedOut = "(SQLSTATE 55P03)"
)

// strangers misuses every public port of all nodes, while a bystander asks them which one is
// primary. The answers must come in time, and a write on that node must succeed.
func (j *injector) strangers(ctx context.Context, s Step) error {
	leave, err := gatherCrowd(j.binary, j.cluster.Nodes())
	if err != nil {
		return fmt.Errorf("start the strangers: %w", err)
	}
	seen := j.bystand(ctx, s.For)
	if err := leave(); err != nil {
		return fmt.Errorf("the strangers have failed: %w", err)
	}
	unanswered := 0
	for _, p := range seen {
		if !p.answered {
			unanswered++
		}
		if p.took > probeLimit {
			j.lateProbes++
		}
		if p.lied != "" {
			j.violation("node %d says that it is primary, but %s", p.node, p.lied)
		}
	}
	j.probes += len(seen)
	if float64(unanswered) > maxUnanswered*float64(len(seen)) {
		j.violation("%d of %d probes of /primary got no answer within %v while strangers misused the ports", unanswered,
			len(seen), probeTimeout)
	}
	return nil
}

// probe is one question of the bystander.
type probe struct {
	node     protocol.NodeID
	took     time.Duration
	answered bool
	lied     string // what happened to a write on a node that said it is primary
}

// bystand asks every node for d, again and again, whether it is primary.
func (j *injector) bystand(ctx context.Context, d time.Duration) (seen []probe) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	var lock sync.Mutex
	var all sync.WaitGroup
	for _, n := range j.cluster.Nodes() {
		all.Go(func() {
			for ctx.Err() == nil {
				p := j.askPrimary(n)
				lock.Lock()
				seen = append(seen, p)
				lock.Unlock()
				hold(ctx, probeEvery)
			}
		})
	}
	all.Wait()
	return seen
}

// askPrimary asks a node whether it is primary. If it says yes, it must take a write, unless it
// is not primary of the same epoch afterwards.
func (j *injector) askPrimary(n localcluster.Node) probe {
	began := time.Now()
	status, epoch := knock(n.APIAddr)
	p := probe{node: n.ID, took: time.Since(began)}
	if status != http.StatusOK {
		p.answered = strings.Contains(epoch, `"ok":false`) // a node that is too busy sends an error instead
		return p
	}
	p.answered = true
	ctx, cancel := context.WithTimeout(context.Background(), j.scaled(writeTimeout))
	defer cancel()
	if err := j.bystanderWrites(ctx, n.ID); err != nil {
		if _, again := knock(n.APIAddr); again == epoch {
			p.lied = fmt.Sprintf("a write failed: %v", err)
		}
	}
	return p
}

// bystanderWrites waits for the locks of other clients until ctx ends. Its session has no lock_timeout, but a login has
// that of the server, so the bystander logs in again.
func (j *injector) bystanderWrites(ctx context.Context, id protocol.NodeID) error {
	for {
		err := j.cluster.Write(ctx, id, "bystander", "here")
		if err == nil || !strings.HasSuffix(err.Error(), lockTimedOut) {
			return err
		}
		if hold(ctx, probeEvery); ctx.Err() != nil {
			return err
		}
	}
}

// knock asks a node whether it is primary, on a connection of its own, as a load balancer does. It
// returns status 0 if there is no answer.
func knock(addr string) (status int, text string) {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/primary", http.NoBody)
	if err != nil {
		return 0, err.Error()
	}
	req.Close = true
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	raw, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	return resp.StatusCode, strings.TrimSpace(string(raw))
}
