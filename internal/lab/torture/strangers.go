package torture

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// apiStrangers is how many strangers use the API of a node. That is more than it has places.
	// portStrangers is how many use each of its ports for other nodes.
	apiStrangers, portStrangers = 300, 30
	// strangerPause is how long a stranger waits before it connects again. The strangers take
	// places and not processor time, which they share with the nodes here.
	strangerPause = time.Second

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

// nuisances are what strangers send to the API. They complete no request, and read no answer.
var nuisances = []string{
	"",
	"POST /v1/session HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n{",
	"PUT /v1/kv/stranger HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000\r\n\r\nvalue",
	"GET /v1/kv?limit=1000 HTTP/1.1\r\nHost: localhost\r\n\r\n",
	"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n",
	"GET /primary HTTP/1.1\r\nHost: ",
}

// scans are what strangers send to the ports for other nodes.
var scans = []string{
	"", "GET / HTTP/1.1\r\n\r\n", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", strings.Repeat("x", 4096),
}

// strangers misuses every public port of all nodes, while a bystander asks them which one is
// primary. The answers must come in time, and a write on that node must succeed.
func (j *injector) strangers(ctx context.Context, s Step) error {
	strangers, leave := context.WithCancel(ctx)
	var all sync.WaitGroup
	come := func(number int, addr string, texts []string) {
		for i := range number {
			all.Go(func() { bother(strangers, addr, texts[i%len(texts)]) })
		}
	}
	for _, n := range j.cluster.Nodes() {
		come(apiStrangers, n.APIAddr, nuisances)
		come(portStrangers, n.Addr, scans)
		come(portStrangers, n.WALAddr, scans)
	}
	seen := j.bystand(ctx, s.For)
	leave()
	all.Wait()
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

// bother connects to a port, sends text, and reads nothing. It does that again whenever the
// node has closed the connection.
func bother(ctx context.Context, addr, text string) {
	var d net.Dialer
	hold(ctx, rand.N(strangerPause)) // they do not all come at once
	for ctx.Err() == nil {
		if conn, err := d.DialContext(ctx, "tcp", addr); err == nil {
			_, _ = io.WriteString(conn, text)
			awaitClosed(ctx, conn)
			_ = conn.Close()
		}
		hold(ctx, strangerPause)
	}
}

// awaitClosed waits until the other side has closed a connection. It reads one byte at a time, so
// that an answer stays in the buffers.
func awaitClosed(ctx context.Context, conn net.Conn) {
	var one [1]byte
	for ctx.Err() == nil {
		_ = conn.SetReadDeadline(time.Now().Add(strangerPause))
		if _, err := conn.Read(one[:]); err != nil && !isTimeout(err) {
			return
		}
		hold(ctx, strangerPause)
	}
}

func isTimeout(err error) bool {
	timeout, is := errors.AsType[net.Error](err)
	return is && timeout.Timeout()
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
	ctx, cancel := context.WithTimeout(context.Background(), writeTimeout)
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
