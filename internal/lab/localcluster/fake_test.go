package localcluster

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

const (
	fakeEnv   = "LOCALCLUSTER_TEST_FAKE"
	parentEnv = "LOCALCLUSTER_TEST_PARENT"
)

// TestMain runs the tests. In a process that a test has started it is a fake node, or
// a program that runs a cluster.
func TestMain(m *testing.M) {
	switch {
	case os.Getenv(fakeEnv) != "":
		os.Exit(fakeNode(os.Getenv(fakeEnv)))
	case os.Getenv(parentEnv) != "":
		os.Exit(fakeParent())
	}
	// Under the race detector a process waits for a second when it ends.
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	os.Exit(m.Run())
}

// fakeNode is a node that only has a status: node 1 is primary.
func fakeNode(how string) int {
	if how == "broken" {
		fmt.Fprintln(os.Stderr, "aiondb-ha: this node is broken: repair it")
		return 1
	}
	id, err := strconv.Atoi(os.Getenv("AIONDB_HA_NODE_ID"))
	if err != nil {
		return 1
	}
	ln, err := net.Listen("tcp", os.Getenv("AIONDB_HA_API_ADDR"))
	if err != nil {
		fmt.Fprintln(os.Stderr, "aiondb-ha:", err)
		return 1
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		role := "replica"
		if id == 1 {
			role = "primary"
		}
		_ = json.NewEncoder(w).Encode(map[string]any{
			"node_id": id, "role": role, "state": "fake", "epoch": 3, "primary": 1,
			"position": map[string]int{"timeline": 3, "lsn": 10},
		})
	})
	go func() { _ = http.Serve(ln, mux) }()
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM)
	gone := make(chan struct{})
	go func() { _, _ = io.Copy(io.Discard, os.Stdin); close(gone) }()
	if how == "deaf" {
		select {} // ignores both
	}
	select {
	case <-term:
		return 0
	case <-gone:
		return 3
	}
}

// fakeParent starts a cluster of nodes that ignore every request to end, prints their
// process IDs, and waits to be killed.
func fakeParent() int {
	how := "=deaf"
	if runtime.GOOS != "linux" { // only Linux kills a child with its parent; elsewhere a node watches its input
		how = "=attentive"
	}
	c, err := New(Config{Dir: os.Getenv(parentEnv), Args: []string{}, Env: []string{fakeEnv + how, parentEnv + "="}})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if err := c.StartAll(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if runtime.GOOS == "linux" {
		_ = c.Pause(2)
	}
	for _, n := range c.Nodes() {
		fmt.Println(c.PID(n.ID))
	}
	select {}
}
