package torture

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const (
	// CrowdCommand is the command of the program that runs Crowd.
	CrowdCommand = "torture-crowd"

	// apiStrangers is how many strangers use the API of a node. That is more than it has places.
	// portStrangers is how many use each of its ports for other nodes.
	apiStrangers, portStrangers = 300, 30
	// strangerPause is how long a stranger waits before it connects again. The strangers take
	// places and not processor time, which they share with the nodes here.
	strangerPause = time.Second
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

// publicPorts are the addresses of one node.
type publicPorts struct{ API, Cluster, WAL string }

// gatherCrowd starts the strangers in a process and a session of their own, and returns when they begin to come. Among
// their thousands of goroutines, the probes and the clients would wait for seconds, and blame the nodes.
func gatherCrowd(binary string, nodes []localcluster.Node) (leave func() error, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(cmp.Or(binary, self), CrowdCommand) //nolint:gosec // G204: the program of the nodes
	var complaint strings.Builder
	cmd.Stderr, cmd.SysProcAttr = &complaint, &syscall.SysProcAttr{Setsid: true}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	leave = func() error {
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%w: %s", err, strings.TrimSpace(complaint.String()))
		}
		return nil
	}
	ports := make([]publicPorts, len(nodes))
	for i, n := range nodes {
		ports[i] = publicPorts{API: n.APIAddr, Cluster: n.Addr, WAL: n.WALAddr}
	}
	if err = json.NewEncoder(in).Encode(ports); err == nil {
		_, err = out.Read(make([]byte, 1))
	}
	if err != nil {
		return nil, cmp.Or(leave(), err)
	}
	return leave, nil
}

// Crowd reads the addresses of nodes from in, and misuses them until in ends. It writes a line to out when it begins.
func Crowd(in io.Reader, out io.Writer) error {
	var nodes []publicPorts
	if err := json.NewDecoder(in).Decode(&nodes); err != nil {
		return fmt.Errorf("read the addresses that a torture sends: %w", err)
	}
	var all sync.WaitGroup
	defer all.Wait()
	ctx, leave := context.WithCancel(context.Background())
	defer leave()
	come := func(number int, addr string, texts []string) {
		for i := range number {
			all.Go(func() { bother(ctx, addr, texts[i%len(texts)]) })
		}
	}
	for _, n := range nodes {
		come(apiStrangers, n.API, nuisances)
		come(portStrangers, n.Cluster, scans)
		come(portStrangers, n.WAL, scans)
	}
	if _, err := fmt.Fprintln(out); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, in)
	return err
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
