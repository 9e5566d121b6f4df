package install

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Join makes this machine a node of the invitation's cluster: one of its founders, or a node that is added later.
func (m *Machine) Join(ctx context.Context, inv Invitation, own Own) (err error) {
	if inv.Kind != ForNode {
		return fmt.Errorf("this invitation is for a proxy, and can only read: use %s, or run `%s`", ForNode.File(),
			m.setupCommand("proxy", ForProxy.File()))
	}
	var s settings.Settings
	if exists(m.path(ConfigFile)) {
		s, err = m.readMember(ctx, inv, own)
	} else {
		s, err = m.enter(ctx, inv, own)
	}
	if err != nil {
		return err
	}
	if m.introduce(s); m.DryRun {
		return nil
	}
	return m.run(ctx, inv, s, own)
}

// readMember returns the settings of a node of the invitation's cluster.
func (m *Machine) readMember(ctx context.Context, inv Invitation, own Own) (settings.Settings, error) {
	s, err := m.read(own.Settings)
	if err != nil {
		return s, err
	}
	c := s.Node.Credentials
	if !slices.ContainsFunc(append(c.OtherSecrets, c.Secret), protocol.NewSecret(inv.Secret).Equal) {
		return s, fmt.Errorf("the invitation is for another cluster than node %s on this machine, or has a secret that "+
			"was replaced: nothing was changed. To use the machine anew, see docs/operate/members.md", s.Node.NodeID)
	}
	return s, m.checkAddress(ctx, s, own.Address)
}

// enter writes the files of a new node.
func (m *Machine) enter(ctx context.Context, inv Invitation, own Own) (s settings.Settings, err error) {
	if err := m.checkUnused(inv); err != nil {
		return s, err
	}
	cluster, err := m.reach(ctx, inv)
	if err != nil {
		return s, err
	}
	if cluster.begun() {
		return m.enterLate(ctx, inv, own, *cluster.best())
	}
	if len(inv.Founders) == 0 {
		return s, errors.New("no member of the cluster answers, so this node cannot get an ID: start the cluster first")
	}
	v, err := m.planFounder(ctx, &inv, own)
	if err == nil {
		err = m.check(ctx, inv, v)
	}
	for _, a := range cluster {
		if id := a.status.NodeID; err == nil && id != protocol.NoNode && id <= protocol.NodeID(len(inv.Founders)) {
			err = checkHAPort(ctx, inv.Founders[id-1])
		}
	}
	if err != nil {
		return s, err
	}
	return m.write(inv, v)
}

func checkHAPort(ctx context.Context, address string) error {
	conn, err := checkOpen(ctx, "HA port", address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// enterLate writes the files of a node for a cluster that runs. It takes the ID of a member with the address of this
// machine, which has lost its disk, and otherwise a new one.
func (m *Machine) enterLate(ctx context.Context, inv Invitation, own Own, peer answer) (s settings.Settings, _ error) {
	defer peer.client.Close()
	r, err := readRoster(ctx, peer.client)
	if err != nil {
		return s, err
	}
	members, all, contact := r.members(), []endpoint{}, ""
	for _, n := range members {
		e, _ := resolve(ctx, spell(ctx, n.Address, inv.Founders)) // a member may be gone, with its name
		if all = append(all, e); contact == "" || n.NodeID == peer.status.NodeID {
			contact = e.address
		}
	}
	at, err := findOwn(ctx, all, own.Address)
	if err != nil {
		return s, err
	}
	id, address := r.next(), ""
	if at >= 0 {
		id, address = members[at].NodeID, all[at].address
		all = slices.Delete(all, at, at+1)
	} else if address, err = newAddress(ctx, own.Address, contact, all); err != nil {
		return s, err
	}
	var others []string
	for _, e := range all {
		others = append(others, e.address)
	}
	v, err := m.plan(ctx, &inv, own, address, values{"node-id": id.String(), "join": strings.Join(others, ","),
		"advertise-addr": address})
	if err == nil {
		err = errors.Join(m.check(ctx, inv, v), checkHAPort(ctx, contact))
	}
	if err == nil {
		err = m.joinBackups(ctx, inv, v, peer)
	}
	if err == nil && at < 0 && !m.DryRun {
		id, err = claim(ctx, peer.client, id, address)
		v["node-id"] = id.String()
	}
	if err != nil {
		return s, err
	}
	return m.write(inv, v)
}

// newAddress returns the address of a node that is new to the cluster. Its port is that of contact, unless given has
// one.
func newAddress(ctx context.Context, given, contact string, members []endpoint) (address string, err error) {
	if given == "" {
		address, err = routeTo(ctx, contact)
	} else if address, err = withPort(given); hostOf(given) == "" {
		address = atPort(address, portOf(contact))
	}
	if err == nil {
		address, err = withPort(address)
	}
	if err != nil {
		return "", err
	}
	e, err := resolve(ctx, address)
	return address, errors.Join(err, checkLoopback(e, members))
}
