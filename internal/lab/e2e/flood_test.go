package e2e

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const (
	// floodEnv makes TestFlood measure latencies, which depend on the machine. See make
	// flood.
	floodEnv = "AIONDB_E2E_FLOOD"
	// floodConns is the number of hostile connections, and floodAtOnce how many of them are
	// open at a time. The race detector makes nodes ten times slower, so there are fewer.
	floodConns     = 10_000
	floodConnsRace = 1_000
	floodAtOnce    = 400
	// floodPackets is the number of hostile packets for each node.
	floodPackets = 10_000
	// memorySlack is how many more bytes of memory a node may use after a flood.
	memorySlack = 10 << 20
)

// scans are typical probes that strangers send to a port.
var scans = []struct {
	name string
	act  func(net.Conn)
}{
	{"silence", func(net.Conn) {}},
	{"http", func(c net.Conn) { _, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n") }},
	{"random bytes", func(c net.Conn) { _, _ = io.CopyN(c, rand.Reader, 512) }},
	{"half a hello", func(c net.Conn) { _, _ = c.Write([]byte{22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}) }},
	{"a hello of 64 KiB", func(c net.Conn) {
		_, _ = c.Write(append([]byte{22, 3, 1, 0x40, 0, 1, 0, 0xff, 0xff}, make([]byte, 0x4000-4)...))
	}},
	{"TLS without a certificate", saying(hello(&tls.Config{}))},
	{"TLS with our protocol", saying(hello(&tls.Config{NextProtos: []string{"aiondb-ha/raft"}}))},
	{"TLS 1.2", saying(hello(&tls.Config{MaxVersion: tls.VersionTLS12}))},
}

// hello returns the first packet of a TLS client. It is made once, so that the flood uses
// the processor time of the nodes and not that of the test.
func hello(config *tls.Config) []byte {
	config.InsecureSkipVerify, config.ServerName = true, "localhost"
	client, server := net.Pipe()
	defer server.Close()
	go func() {
		_ = tls.Client(client, config).Handshake()
		_ = client.Close()
	}()
	buf := make([]byte, 1<<14)
	n, _ := server.Read(buf)
	return buf[:n]
}

func saying(what []byte) func(net.Conn) {
	return func(c net.Conn) { _, _ = c.Write(what) }
}

// countingConn is a connection that counts the bytes it receives.
type countingConn struct {
	net.Conn
	received atomic.Int64
}

func (d *countingConn) Read(p []byte) (int, error) {
	n, err := d.Conn.Read(p)
	d.received.Add(int64(n))
	return n, err
}

// scan connects to an address, calls act, and waits until the other side has closed. It returns
// the number of bytes received.
func scan(ctx context.Context, addr string, act func(net.Conn)) (received int64, err error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	c := &countingConn{Conn: conn}
	act(c)
	_, err = io.Copy(io.Discard, c)
	if ctx.Err() != nil {
		return c.received.Load(), fmt.Errorf("it was not closed: %w", ctx.Err())
	}
	if err != nil && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
		return c.received.Load(), err
	}
	return c.received.Load(), nil
}

// The ports for other nodes do not answer a stranger, and the log mentions the attempt
// once.
func TestPortScan(t *testing.T) {
	c, _ := startCluster(t, 3)
	ctx := within(t, time.Minute)
	var all sync.WaitGroup
	for _, n := range c.Nodes() {
		for _, addr := range []string{n.Addr, n.WALAddr} {
			for _, s := range scans {
				for range 3 {
					all.Go(func() {
						if received, err := scan(ctx, addr, s.act); err != nil || received != 0 {
							t.Errorf("%s at %s: %d bytes in answer, %v", s.name, addr, received, err)
						}
					})
				}
			}
		}
		packets(t, n.Addr, 100)
	}
	all.Wait()
	settle(t, c)
	for _, n := range c.Nodes() {
		checkQuiet(t, n)
	}
}

// packets sends packets of every length to a node.
func packets(t *testing.T, addr string, count int) {
	t.Helper()
	conn, err := net.Dial("udp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	garbage := make([]byte, 1400)
	_, _ = rand.Read(garbage)
	for i := range count {
		garbage[0] = byte(i) & 1
		_, _ = conn.Write(garbage[:1+i%len(garbage)])
	}
}

// checkQuiet checks that a node has logged the strangers, which all come from one address, and
// not more than once a minute for each kind.
func checkQuiet(t *testing.T, n localcluster.Node) {
	t.Helper()
	log, err := os.ReadFile(n.LogPath)
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"connection rejected;", "gossip packet dropped"} {
		times := 0
		var last time.Time
		for l := range strings.Lines(string(log)) {
			if !strings.Contains(l, line) {
				continue
			}
			times++
			at, err := time.Parse("2006-01-02T15:04:05.000Z07:00", strings.Fields(l)[0])
			if err != nil {
				t.Errorf("node %d: %v", n.ID, err)
			}
			if !last.IsZero() && at.Sub(last) < time.Minute-time.Second {
				t.Errorf("node %d logs %q again after %v", n.ID, line, at.Sub(last))
			}
			last = at
		}
		if times == 0 {
			t.Errorf("node %d does not log %q", n.ID, line)
		}
	}
}

// memory returns the resident memory of a process in bytes: VmRSS is that of now, VmHWM the peak.
func memory(t *testing.T, pid int, which string) int64 {
	t.Helper()
	raw, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	if err != nil {
		t.Skipf("no /proc to read memory from: %v", err)
	}
	for line := range strings.Lines(string(raw)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == which+":" {
			kb, err := strconv.ParseInt(fields[1], 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			return kb << 10
		}
	}
	t.Fatal("no VmRSS")
	return 0
}

// Ten thousand hostile connections and as many packets, from the address of the nodes and under
// write load, cause no failover and no failed request. They get no answer, and the memory is
// released.
func TestFlood(t *testing.T) {
	measured := os.Getenv(floodEnv) != ""
	if !measured {
		slow(t)
	}
	var env []string
	calm := 10_000 // time for writes, and again for memory to settle
	if !measured {
		env, calm = patient, 3000
	}
	if raceDetector { // which needs additional memory, so that is not measured
		calm = 100
	}
	c := newClusterWith(t, localcluster.Config{Nodes: 3, Env: env})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	primary := settle(t, c)
	load, err := localcluster.NewLoad(localcluster.LoadConfig{
		Nodes: c.Nodes(), Timeout: 20 * time.Second, Keys: 100, // few keys, so that the data does not grow
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = load.Close() })
	ctx := within(t, 5*time.Minute)
	if err := load.WaitAcks(ctx, calm); err != nil {
		t.Fatal(err)
	}
	started := load.Now()
	if err := load.WaitAcks(ctx, calm); err != nil {
		t.Fatal(err)
	}
	failedBefore := load.Failed()
	before := map[int]int64{}
	for _, n := range c.Nodes() {
		before[c.PID(n.ID)] = memory(t, c.PID(n.ID), "VmRSS")
	}

	from := load.Now()
	var floods sync.WaitGroup
	slots := make(chan struct{}, floodAtOnce)
	var answered atomic.Int64
	conns := floodConns
	if raceDetector {
		conns = floodConnsRace
	}
	for i := range conns {
		n := c.Nodes()[i%3]
		addr := n.Addr
		if i/3%4 == 3 {
			addr = n.WALAddr
		}
		slots <- struct{}{}
		floods.Go(func() {
			defer func() { <-slots }()
			received, err := scan(ctx, addr, scans[i%len(scans)].act)
			answered.Add(received)
			if err != nil {
				t.Errorf("%s: %v", scans[i%len(scans)].name, err)
			}
		})
		if i == conns/2 {
			for _, n := range c.Nodes() {
				floods.Go(func() { packets(t, n.Addr, floodPackets) })
			}
		}
	}
	floods.Wait()
	to := load.Now()
	if answered.Load() != 0 {
		t.Errorf("strangers received %d bytes", answered.Load())
	}
	if err := load.WaitAcks(ctx, 200); err != nil {
		t.Fatal(err)
	}
	if err := load.Close(); err != nil {
		t.Fatal(err)
	}
	failed := load.Failed() - failedBefore
	if now := settle(t, c); now.Epoch != primary.Epoch || now.NodeID != primary.NodeID {
		t.Errorf("a failover: primary %d of epoch %d, then %d of epoch %d", primary.NodeID, primary.Epoch, now.NodeID,
			now.Epoch)
	}
	const underWay = 4 // writes that were in flight at Close
	if failed > underWay {
		t.Errorf("%d requests failed", failed)
	}
	quiet, flooded := p99(load.Acks(), started, from), p99(load.Acks(), from, to)
	t.Logf("%d hostile connections in %v; write p99 %v before, %v during", conns, to-from, quiet, flooded)
	if measured && flooded > 2*quiet {
		t.Errorf("write p99 went from %v to %v", quiet, flooded)
	}
	for _, n := range c.Nodes() {
		checkQuiet(t, n)
		if raceDetector {
			continue
		}
		pid := c.PID(n.ID)
		var now int64
		if err := c.Wait(within(t, 2*time.Minute), fmt.Sprintf("node %d to release memory", n.ID),
			func([]localcluster.Status) bool {
				now = memory(t, pid, "VmRSS")
				return now <= before[pid]+memorySlack
			}); err != nil {
			t.Errorf("%v: %d MiB before, %d MiB now", err, before[pid]>>20, now>>20)
		}
		t.Logf("node %d: %d MiB before, %d MiB after", n.ID, before[pid]>>20, now>>20)
	}
}

// p99 returns the 99th percentile of the time that the writes acknowledged in an interval took.
func p99(acks []localcluster.Op, from, to time.Duration) time.Duration {
	var took []time.Duration
	for _, a := range acks {
		if a.End >= from && a.End < to {
			took = append(took, a.End-a.Start)
		}
	}
	if len(took) == 0 {
		return 0
	}
	slices.Sort(took)
	return took[len(took)*99/100]
}
