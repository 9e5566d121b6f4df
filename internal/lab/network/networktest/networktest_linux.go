package networktest

import (
	"bytes"
	"flag"
	"io"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/network"
)

// Require skips a test on a machine that does not allow a network with distance.
func Require(t *testing.T) {
	t.Helper()
	if network.Tool("ip") == "" {
		t.Skip("the program ip is missing (package iproute2)")
	}
	tun, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	tun.Close()
	cmd, err := network.Copy()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Path, cmd.Args = network.Tool("ip"), []string{"ip", "link", "add", "probe", "type", "bridge"}
	runtime.LockOSThread() // the process ends with the thread that started it
	defer runtime.UnlockOSThread()
	if said, err := cmd.CombinedOutput(); err != nil {
		t.Skipf("the system does not allow network namespaces: %v %s", err, said)
	}
}

// Run starts a copy of the test program that runs only t, and has the result of that. In the copy, it calls test with a
// new network. So the caller should do nothing before or after Run. The copy gets no flag but the timeout.
func Run(t *testing.T, machines int, test func(*network.Network)) {
	t.Helper()
	if !network.Isolated() {
		Require(t)
		runCopy(t)
		return
	}
	n, err := network.New(machines)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := n.CheckDistance(); err != nil {
		t.Fatal(err)
	}
	test(n)
}

func runCopy(t *testing.T) {
	t.Helper()
	only := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	cmd, err := network.Copy("-test.v", "-test.run="+only, "-test.timeout="+flag.Lookup("test.timeout").Value.String())
	if err != nil {
		t.Fatal(err)
	}
	var said bytes.Buffer
	cmd.Stdout = io.MultiWriter(&said, t.Output())
	cmd.Stderr = cmd.Stdout
	runtime.LockOSThread() // the copy ends with the thread that started it
	defer runtime.UnlockOSThread()
	switch err := cmd.Run(); {
	case err != nil:
		t.Fatalf("in its namespaces: %v", err)
	case strings.Contains(said.String(), "--- SKIP: "+t.Name()+" "):
		t.Skip("the test has skipped itself in its namespaces")
	case !strings.Contains(said.String(), "--- PASS: "+t.Name()+" "):
		t.Fatal("the copy of the program has not run the test")
	}
}
