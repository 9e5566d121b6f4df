package e2e

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// balancerEnv is how many primaries TestBalancer kills; without it, one.
const balancerEnv = "AIONDB_E2E_BALANCER"

// Clients behind HAProxy, with the configuration from deploy, can write again after the primary is killed.
// The test logs how long they could not.
func TestBalancer(t *testing.T) {
	program, err := exec.LookPath("haproxy")
	if err != nil {
		program = "/usr/sbin/haproxy" // not in the path of every user
		if _, err := os.Stat(program); err != nil {
			t.Skip("haproxy is not installed")
		}
	}
	c, primary := startCluster(t, 3)
	raw, err := os.ReadFile("../../../deploy/haproxy/haproxy.cfg")
	if err != nil {
		t.Fatal(err)
	}
	front := freePort(t)
	// The database of these nodes is at the port of their API, which has no TLS on loopback.
	local := []string{" port 7700 check-ssl verify required ca-file /etc/haproxy/aiondb-ha-ca.pem", "",
		":5000", front, ":5001", freePort(t)}
	for _, n := range c.Nodes() {
		local = append(local, fmt.Sprintf("10.0.0.%d:5432", n.ID), n.APIAddr)
	}
	config := strings.NewReplacer(local...).Replace(string(raw))
	if strings.Contains(config, "7700") || strings.Contains(config, "10.0.0") {
		t.Fatalf("the configuration has another form than this test expects:\n%s", config)
	}
	path := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	balancer := exec.CommandContext(ctx, program, "-db", "-f", path)
	var log bytes.Buffer
	balancer.Stdout, balancer.Stderr = &log, &log
	if err := balancer.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop()
		_ = balancer.Wait()
		if t.Failed() {
			t.Logf("haproxy:\n%s", &log)
		}
	})

	next := 0
	again := func() bool {
		next++
		once, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		r, err := send(once, http.MethodPut, "http://"+front+"/v1/data/key-"+strconv.Itoa(next), "value")
		return err == nil && r.counts()
	}
	await(t, "a write goes through the balancer", again)
	kills, _ := strconv.Atoi(os.Getenv(balancerEnv))
	var gaps []time.Duration
	for range max(1, kills) {
		last := time.Now()
		if err := c.Kill(primary.NodeID); err != nil {
			t.Fatal(err)
		}
		await(t, "writes go on", again)
		gaps = append(gaps, time.Since(last).Round(time.Millisecond))
		if err := c.Start(primary.NodeID); err != nil {
			t.Fatal(err)
		}
		primary = settle(t, c)
		await(t, "the balancer knows the primary", again)
	}
	slices.Sort(gaps)
	t.Logf("clients could not write for %v (median of %d kills), at most %v", gaps[len(gaps)/2], len(gaps),
		gaps[len(gaps)-1])
}

func freePort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}
