// Package haproxy runs HAProxy with the configuration of deploy/haproxy in front of servers on this machine.
package haproxy

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// ErrNotInstalled means that this machine has no HAProxy.
var ErrNotInstalled = errors.New("haproxy is not installed")

// Server has the addresses of one of the three nodes, on the same host.
type Server struct {
	Data  string // for clients
	Probe string // HTTP
	CA    string // the file that verifies the probes of all nodes; "" means no TLS
}

// Balancer is a process of HAProxy. The caller must call Stop.
type Balancer struct {
	Primary, Replicas string // addresses for clients

	cmd *exec.Cmd
	log bytes.Buffer
}

// Find returns the path of the program, or ErrNotInstalled.
func Find() (string, error) {
	for _, name := range []string{"haproxy", "/usr/sbin/haproxy"} { // not in the path of every user
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", ErrNotInstalled
}

// Start runs HAProxy on a copy of the file example in dir. The copy has other addresses.
func Start(example, dir string, servers []Server) (*Balancer, error) {
	program, err := Find()
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "haproxy.cfg")
	if err := localize(example, path, servers); err != nil {
		return nil, err
	}
	b := &Balancer{cmd: exec.Command(program, "-db", "-f", path)} //nolint:gosec // G204: the installed HAProxy
	b.cmd.Stdout, b.cmd.Stderr = &b.log, &b.log
	for _, address := range []*string{&b.Primary, &b.Replicas} {
		// HAProxy inherits its sockets, so no other program can take their ports first.
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			return nil, err
		}
		*address = l.Addr().String()
		socket, err := l.File()
		if err = errors.Join(err, l.Close()); err != nil {
			return nil, err
		}
		defer socket.Close()
		b.cmd.ExtraFiles = append(b.cmd.ExtraFiles, socket)
	}
	return b, b.cmd.Start()
}

func localize(example, path string, servers []Server) error {
	raw, err := os.ReadFile(example)
	if err != nil {
		return err
	}
	const ca, verify = "/etc/haproxy/aiondb-ha-ca.pem", "ssl verify required ca-file "
	local := []string{"bind :5000", "bind fd@3", "bind :5001", "bind fd@4", "abns@", "abns@" + rand.Text()}
	if servers[0].CA == "" {
		local = append(local, " port 7700 check-"+verify+ca, " check", " "+verify+ca, "")
	} else {
		local = append(local, " port 7700", "", ca, servers[0].CA)
	}
	for i, s := range servers {
		_, port, err := net.SplitHostPort(s.Probe)
		if err != nil {
			return err
		}
		local = append(local, fmt.Sprintf("10.0.0.%d:7800", i+1), s.Data+" port "+port,
			fmt.Sprintf("10.0.0.%d:7700", i+1), s.Probe)
	}
	config := strings.NewReplacer(local...).Replace(string(raw))
	for _, left := range []string{"port 7700", "10.0.0.", "bind :"} {
		if strings.Contains(config, left) {
			return fmt.Errorf("%s has %q in an unexpected place", example, left)
		}
	}
	return os.WriteFile(path, []byte(config), 0o600)
}

// Stop ends the process, and returns what it has printed.
func (b *Balancer) Stop() string {
	_ = b.cmd.Process.Kill() // it may have ended
	_ = b.cmd.Wait()
	return b.log.String()
}
