package torture

import (
	"io"
	"net"
	"net/http"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// standIn returns a cluster of one node that does not run, and a listener at the address of its API.
func standIn(t *testing.T) (*localcluster.Cluster, *net.TCPListener) {
	cluster, err := localcluster.New(localcluster.Config{Nodes: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Shutdown(false) })
	listener, err := net.Listen("tcp", cluster.Node(1).APIAddr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return cluster, listener.(*net.TCPListener)
}

// All strangers come, none of them runs in the process that measures, and all of them leave.
func TestCrowdIsInAnotherProcess(t *testing.T) {
	cluster, listener := standIn(t)
	leave, err := gatherCrowd("", cluster.Nodes())
	if err != nil {
		t.Fatal(err)
	}
	limit := time.Now().Add(time.Minute)
	_ = listener.SetDeadline(limit)
	var conns []net.Conn
	for len(conns) < apiStrangers {
		conn, err := listener.Accept()
		if err != nil {
			t.Errorf("only %d strangers have come: %v", len(conns), err)
			break
		}
		t.Cleanup(func() { _ = conn.Close() })
		conns = append(conns, conn)
	}
	var stacks strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&stacks, 1); err != nil || strings.Contains(stacks.String(), ".bother") {
		t.Errorf("strangers run beside the probes: %v", err)
	}
	if err := leave(); err != nil {
		t.Fatal(err)
	}
	for _, conn := range conns {
		_ = conn.SetDeadline(limit)
		if _, err := io.Copy(io.Discard, conn); isTimeout(err) {
			t.Fatal("a stranger has stayed")
		}
	}
}

func TestNodeThatDoesNotAnswerProbesIsAViolation(t *testing.T) {
	cluster, listener := standIn(t)
	server := &http.Server{ReadHeaderTimeout: time.Minute,
		Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() })}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	j := newInjector(term.NewStory(io.Discard, term.Style{}, false), nil)
	j.cluster = cluster
	if err := j.strangers(t.Context(), Step{For: probeTimeout}); err != nil {
		t.Fatal(err)
	}
	if len(j.violations) != 1 || !strings.Contains(j.violations[0], "got no answer") {
		t.Errorf("violations: %q", j.violations)
	}
}

func TestCrowdThatDoesNotStartIsAnError(t *testing.T) {
	for _, program := range []string{"true", "false"} {
		if _, err := gatherCrowd(program, nil); err == nil {
			t.Errorf("%s has passed for the strangers", program)
		}
	}
}
