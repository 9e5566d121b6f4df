package network

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
)

const (
	farDevice = "far0"
	// farQueue is how many packets a machine can send while the line is not reading.
	farQueue = 10000
	// noLinkAddr is a link address that does not exist in the network.
	noLinkAddr = "02:00:00:00:00:fe"
)

// addLine gives each machine a tun device, and starts the line between them.
func (n *Network) addLine() (err error) {
	for i, space := range n.spaces {
		if err := n.within(space, func() error {
			tun, err := openTun(farDevice)
			if err == nil {
				n.tuns = append(n.tuns, tun)
			}
			return err
		}); err != nil {
			return err
		}
		if err := n.address(space, farDevice, n.Host(i+1)+"/32"); err != nil {
			return err
		}
		if err := n.ip(space, "link set %s mtu %d txqueuelen %d", farDevice, deviceMTU, farQueue); err != nil {
			return err
		}
	}
	n.line, err = startLine(n.tuns)
	return err
}

// CheckDistance returns the reason why SetLink cannot work on this machine, or nil.
func (n *Network) CheckDistance() error { return n.noLine }

// Lateness returns the most that any packet has arrived later than its link demands. The line needs processor time, so
// a busy machine adds delay.
func (n *Network) Lateness() (most time.Duration) {
	for from := 1; n.line != nil && from <= len(n.spaces); from++ {
		for to := 1; to <= len(n.spaces); to++ {
			n.line.with(from, to, func(p *path) { most = max(most, p.late) })
		}
	}
	return most
}

// Place gives all links between machines the properties of a layout. It may be called while packets travel.
func (n *Network) Place(l layout.Layout) error {
	for from := 1; from <= len(n.spaces); from++ {
		for to := 1; to <= len(n.spaces); to++ {
			if from == to {
				continue
			}
			if err := n.SetLink(from, to, l.Link(from, to)); err != nil {
				return err
			}
		}
	}
	return nil
}

// SetLink changes what happens to the packets that one machine sends to another from now on. Connections stay open,
// and a link that is cut stays so. The zero Link returns the packets to the bridge.
func (n *Network) SetLink(from, to int, link layout.Link) error {
	if from == to || min(from, to) < 1 || max(from, to) > len(n.spaces) {
		return fmt.Errorf("no link from machine %d to machine %d: want two of 1 to %d", from, to, len(n.spaces))
	}
	plain := link == layout.Link{}
	if n.line == nil {
		if plain {
			return nil
		}
		return n.noLine
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var wasPlain bool
	n.line.with(from, to, func(p *path) { wasPlain, p.link = p.link == layout.Link{}, link })
	space, route := n.spaces[from-1], n.Host(to)+" dev "+farDevice
	switch {
	case plain == wasPlain:
		return nil
	case plain:
		return n.ip(space, "route del %s", route)
	}
	// CUBIC is the default of most distributions, and fills queues. With BBR a test would show something else.
	if n.ip(space, "route add %s congctl cubic", route) == nil {
		return nil
	}
	return n.ip(space, "route add %s", route)
}

// Cut drops everything that one machine sends to another, until Mend. On the bridge, the sender gets a link address
// for the receiver that does not exist: the packets leave and are lost, as behind a failed switch.
func (n *Network) Cut(from, to int) error {
	return n.setCut(from, to, true, "neigh replace %s lladdr "+noLinkAddr+" nud permanent dev %s")
}

// Mend ends a Cut.
func (n *Network) Mend(from, to int) error { return n.setCut(from, to, false, "neigh del %s dev %s") }

// setCut tells the line, and runs a command with the receiver's address and the sender's device.
func (n *Network) setCut(from, to int, cut bool, command string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if from == Clients {
		return n.ip(n.hub, command, n.Host(to), hubDevice)
	}
	if n.line != nil && to != Clients {
		n.line.with(from, to, func(p *path) { p.cut = cut })
	}
	return n.ip(n.spaces[from-1], command, n.Host(to), nearDevice)
}
