// Package sidecar runs `aiondb-ha proxy` as a process on this machine.
package sidecar

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const (
	// patience limits a wait for the proxy.
	patience  = time.Minute
	pollEvery = 50 * time.Millisecond
)

// Proxy is the process. The caller must call Stop.
type Proxy struct {
	Address string // for clients
	Reads   string // see StartWithReads

	metrics string
	ports   *freeport.Set
	cmd     *exec.Cmd
	log     bytes.Buffer
	ended   chan struct{}
}

// APIs returns the addresses that a proxy needs for a cluster.
func APIs(c *localcluster.Cluster) (addresses []string) {
	for _, n := range c.Nodes() {
		addresses = append(addresses, n.APIAddr)
	}
	return addresses
}

// Start runs the proxy of the program binary, with further flags, and waits until it knows a primary.
func Start(ctx context.Context, binary string, apis []string, flags ...string) (*Proxy, error) {
	ports, err := freeport.Choose(2)
	if err != nil {
		return nil, err
	}
	p := &Proxy{ports: ports, ended: make(chan struct{}), Address: fmt.Sprint("127.0.0.1:", ports.Ports[0]),
		metrics: fmt.Sprint("127.0.0.1:", ports.Ports[1])}
	//nolint:gosec // G204: the user names the program
	p.cmd = exec.Command(binary, append([]string{"proxy", "--listen", p.Address, "--metrics", p.metrics,
		"--api", strings.Join(apis, ",")}, flags...)...)
	p.cmd.Stderr = &p.log
	if err := p.cmd.Start(); err != nil {
		_ = ports.Close()
		return nil, err
	}
	go func() {
		defer close(p.ended)
		_ = p.cmd.Wait() // the log has the reason
	}()
	if err := p.Await(ctx, "epoch", 1); err != nil {
		p.Stop()
		return nil, err
	}
	return p, nil
}

// StartWithReads is Start with an address for reads. It also waits until that has all replicas of a cluster.
func StartWithReads(ctx context.Context, binary string, c *localcluster.Cluster, flags ...string) (*Proxy, error) {
	ports, err := freeport.Choose(1)
	if err != nil {
		return nil, err
	}
	defer func() { _ = ports.Close() }() // they were only reserved
	reads := fmt.Sprint("127.0.0.1:", ports.Ports[0])
	p, err := Start(ctx, binary, APIs(c), append(flags, "--read-listen", reads)...)
	if err != nil {
		return nil, err
	}
	if err := p.Await(ctx, "read_replicas", len(c.DataNodes())-1); err != nil {
		p.Stop()
		return nil, err
	}
	p.Reads = reads
	return p, nil
}

// PID returns the ID of the process.
func (p *Proxy) PID() int { return p.cmd.Process.Pid }

// Await waits until a metric without labels, named without aiondb_ha_proxy_, has at least a value.
func (p *Proxy) Await(ctx context.Context, name string, least int) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		value, err := p.metric(ctx, name)
		if err == nil && value >= float64(least) {
			return nil
		} else if err == nil {
			err = fmt.Errorf("it is %.0f, want %d", value, least)
		}
		select {
		case <-time.After(pollEvery):
		case <-p.ended:
			return fmt.Errorf("the proxy has ended: %s", bytes.TrimSpace(p.log.Bytes()))
		case <-ctx.Done():
			return fmt.Errorf("%w: the proxy's metric %s: %w", ctx.Err(), name, err)
		}
	}
}

func (p *Proxy) metric(ctx context.Context, name string) (value float64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.metrics+"/metrics", http.NoBody)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil {
		_, rest, _ := strings.Cut(string(text), "\naiondb_ha_proxy_"+name+" ")
		_, err = fmt.Sscan(rest, &value)
	}
	return value, err
}

// Stop ends the process.
func (p *Proxy) Stop() {
	_ = p.cmd.Process.Kill() // it may have ended
	<-p.ended
	_ = p.ports.Close()
}
