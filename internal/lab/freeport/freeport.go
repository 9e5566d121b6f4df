// Package freeport finds ports on the loopback address that stay free while their server is down.
package freeport

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
)

const (
	loopback = "127.0.0.1"

	// lowestPort is the lowest port that is used. Well-known services use lower ones.
	lowestPort = 10000
	// ephemeralFrom is the usual start of the ports for outgoing connections. Such a
	// connection could take the port of a node that is down, so none of them is used.
	ephemeralFrom = 32768
	// minPortRange is the smallest range that is searched.
	minPortRange = 1000
	// portTries limits the search.
	portTries = 4000
)

// errNoPorts means that there were not enough free ports.
var errNoPorts = errors.New("no free ports on " + loopback)

// Set is a set of ports that were free for TCP and UDP. No other Set on this
// machine uses them until Close. Outside Linux, that applies only within this process.
type Set struct {
	Ports    []int
	reserved []io.Closer
}

// Choose finds n free ports below the ephemeral range. It begins at a random port, so
// that clusters that start at the same time rarely try the same ones.
func Choose(n int) (*Set, error) {
	first, limit := lowestPort, ephemeralLow()
	if limit-first < minPortRange {
		limit = ephemeralFrom // the kernel may use all ports for outgoing connections
	}
	set := &Set{}
	var open []io.Closer // closed when all are found, so that none is found twice
	defer func() {
		for _, c := range open {
			_ = c.Close()
		}
	}()
	at := first + rand.IntN(limit-first)
	for range portTries {
		if len(set.Ports) == n {
			return set, nil
		}
		if at++; at >= limit {
			at = first
		}
		reservation, err := reservePort(at)
		if err != nil {
			continue
		}
		held, err := holdPort(at)
		if err != nil {
			_ = reservation.Close()
			continue
		}
		open = append(open, held...)
		set.Ports = append(set.Ports, at)
		set.reserved = append(set.reserved, reservation)
	}
	_ = set.Close()
	return nil, fmt.Errorf("%w: wanted %d between %d and %d", errNoPorts, n, first, limit-1)
}

// Close ends the reservations. The ports may still be in use.
func (s *Set) Close() error {
	for _, r := range s.reserved {
		_ = r.Close()
	}
	s.reserved = nil
	return nil
}

// holdPort binds the port on TCP and UDP.
func holdPort(port int) ([]io.Closer, error) {
	addr := net.JoinHostPort(loopback, strconv.Itoa(port))
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		_ = tcp.Close()
		return nil, err
	}
	return []io.Closer{tcp, udp}, nil
}

// ephemeralLow returns the first of the kernel's ports for outgoing connections.
func ephemeralLow() int {
	raw, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return ephemeralFrom
	}
	fields := strings.Fields(string(raw))
	if len(fields) == 0 {
		return ephemeralFrom
	}
	low, err := strconv.Atoi(fields[0])
	if err != nil || low <= 0 || low > ephemeralFrom {
		return ephemeralFrom
	}
	return low
}

// reservePort keeps other sets from using a port. The reservation is an abstract socket, which the kernel removes
// when this process ends. On systems other than Linux, the port is reserved only within this process.
func reservePort(port int) (io.Closer, error) {
	if runtime.GOOS != "linux" {
		return reserveInProcess(port)
	}
	return net.Listen("unix", fmt.Sprintf("@aiondb-ha-port-%d", port))
}

// inProcess is the set of reserved ownPort values.
var inProcess sync.Map

// ownPort is a port that no other set of this process gets until Close.
type ownPort int

func reserveInProcess(port int) (io.Closer, error) {
	if _, taken := inProcess.LoadOrStore(ownPort(port), true); taken {
		return nil, errNoPorts
	}
	return ownPort(port), nil
}

// Close ends the reservation.
func (p ownPort) Close() error {
	inProcess.Delete(p)
	return nil
}

// Test is the part of testing.TB that Addr uses.
type Test interface {
	Fatal(args ...any)
	Cleanup(f func())
}

// Addr returns an address that is reserved until the test ends.
func Addr(t Test) string {
	set, err := Choose(1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = set.Close() })
	return net.JoinHostPort(loopback, strconv.Itoa(set.Ports[0]))
}
