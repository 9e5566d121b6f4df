package install

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// answer is what one API has said.
type answer struct {
	address string
	client  *api.Client
	status  api.Status
	err     error
}

// foreign reports whether a node runs at the address, and is not of the invitation's cluster.
func (a answer) foreign() bool {
	return errors.As(a.err, new(x509.UnknownAuthorityError)) || errors.Is(a.err, api.ErrNoTLS) ||
		hasCode(a.err, api.CodeUnauthorized)
}

func hasCode(err error, code api.Code) bool {
	var refusal *api.Error
	return errors.As(err, &refusal) && refusal.Code == code
}

// trust returns a configuration that accepts only the cluster's authority, so that no other server gets the token.
func (inv Invitation) trust() *tls.Config {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
	for _, authority := range inv.authorities() {
		conf.RootCAs.AddCert(authority)
	}
	return conf
}

// ask returns the status of the node at an address.
func (inv Invitation) ask(ctx context.Context, address string) answer {
	token, _ := credentials.DeriveTokens(inv.Secret)
	if inv.Kind == ForProxy {
		token = protocol.NewSecret(inv.ReadToken)
	}
	trust := inv.trust()
	trust.VerifyConnection = credentials.RejectDatabase
	a := answer{address: address}
	// A change of the members waits for a quorum and for the new node.
	a.client, a.err = api.NewClient(api.Config{Addresses: []string{"https://" + address}, Token: token, TLS: trust,
		Timeout: pace.PatienceLong})
	if a.err == nil {
		defer a.client.Close()
		ctx, cancel := context.WithTimeout(ctx, pace.Far.Work())
		defer cancel()
		a.status, a.err = a.client.Status(ctx)
	}
	return a
}

// survey has the answers of all APIs of an invitation, in their order.
type survey []answer

func (inv Invitation) survey(ctx context.Context) survey {
	all := make(survey, len(inv.APIs))
	var asking sync.WaitGroup
	for i, address := range inv.APIs {
		asking.Go(func() { all[i] = inv.ask(ctx, address) })
	}
	asking.Wait()
	return all
}

// best returns the node that knows most about the cluster, or nil if none answers.
func (s survey) best() *answer {
	for _, good := range []func(api.Status) bool{
		func(s api.Status) bool { return s.Primary == s.NodeID },
		func(s api.Status) bool { return s.Primary != protocol.NoNode },
		func(s api.Status) bool { return s.Quorum.Voters > 0 },
		func(api.Status) bool { return true },
	} {
		if i := slices.IndexFunc(s, func(a answer) bool { return a.err == nil && good(a.status) }); i >= 0 {
			return &s[i]
		}
	}
	return nil
}

// begun reports whether all founders have run, so that a machine with no data is new to the cluster.
func (s survey) begun() bool { best := s.best(); return best != nil && best.status.Quorum.Voters > 0 }

// silence explains why no node answers.
func (s survey) silence(kind Kind) error {
	if i := slices.IndexFunc(s, answer.foreign); i >= 0 {
		return fmt.Errorf("the invitation is for another cluster than the node at %s, or that cluster has replaced its "+
			"secret: run `sudo aiondb-ha setup invite %s` there, and use the new one", s[i].address, kind)
	}
	var reasons []string
	for _, a := range s {
		reasons = append(reasons, a.err.Error())
	}
	return fmt.Errorf("no node of the invitation answers: start one, and open port %d to this machine\n%s",
		portOf(s[0].address), strings.Join(reasons, "\n"))
}

// reach asks the cluster of an invitation. It fails if no node answers, unless the machine is set up offline.
func (m *Machine) reach(ctx context.Context, inv Invitation) (survey, error) {
	s := inv.survey(ctx)
	if ctx.Err() != nil {
		return nil, errors.New("interrupted")
	}
	if s.best() != nil {
		return s, nil
	}
	if !m.Offline || slices.ContainsFunc(s, answer.foreign) {
		return nil, s.silence(inv.Kind)
	}
	m.Warn("no node of the invitation answers, so its addresses and its secret are not checked")
	return s, nil
}

// roster is who the cluster has, and has had.
type roster struct {
	nodes   []api.NodeInfo
	changes []fsm.MemberChange
}

func readRoster(ctx context.Context, c *api.Client) (r roster, err error) {
	stored, err := c.ListAll(ctx, fsm.ReservedPrefix+"member/", 0, api.Reserved())
	for _, entry := range stored.Entries {
		var change fsm.MemberChange
		err = errors.Join(err, json.Unmarshal(entry.Value, &change))
		r.changes = append(r.changes, change)
	}
	if err == nil {
		r.nodes, err = c.Nodes(ctx)
	}
	if err != nil {
		return r, fmt.Errorf("cannot read the members of the cluster: %w: see `aiondb-ha status` on one of its nodes", err)
	}
	return r, nil
}

// change returns the latest order to add or remove a node.
func (r roster) change(id protocol.NodeID) (fsm.MemberChange, bool) {
	if i := slices.IndexFunc(r.changes, func(c fsm.MemberChange) bool { return c.NodeID == id }); i >= 0 {
		return r.changes[i], true
	}
	return fsm.MemberChange{}, false
}

// has reports whether the cluster counts a node as its own. Gossip also finds nodes that only wait for that.
func (r roster) has(id protocol.NodeID) bool {
	if change, changed := r.change(id); changed {
		return change.Identity != ""
	}
	return slices.ContainsFunc(r.nodes, func(n api.NodeInfo) bool { return n.NodeID == id && n.Voter })
}

// members returns the nodes that the cluster counts, as far as their addresses are known.
func (r roster) members() (all []api.NodeInfo) {
	for _, n := range r.nodes {
		if change, _ := r.change(n.NodeID); n.Address == "" {
			n.Address = change.Address
		}
		if r.has(n.NodeID) && n.Address != "" {
			all = append(all, n)
		}
	}
	return all
}

// next returns an ID above all that were ever used.
func (r roster) next() (id protocol.NodeID) {
	for _, n := range r.nodes {
		id = max(id, n.NodeID)
	}
	for _, change := range r.changes {
		id = max(id, change.NodeID)
	}
	return id + 1
}

// claimKey is the key that keeps an ID for a new node until the cluster has added it. Its value is the node's address.
func claimKey(id protocol.NodeID) string { return "aiondb-ha-setup/node/" + id.String() }

// claim returns an ID that no node has had, and that no other set-up takes at the same time.
func claim(ctx context.Context, c *api.Client, first protocol.NodeID, address string) (protocol.NodeID, error) {
	for id := first; ; id++ {
		_, err := c.Put(ctx, claimKey(id), []byte(address), api.IfRevision(0))
		if hasCode(err, api.CodeRevision) {
			var held api.KeyValue
			held, err = c.Get(ctx, claimKey(id))
			if hasCode(err, api.CodeNotFound) || err == nil && string(held.Value) != address {
				continue
			}
		}
		if err != nil {
			return 0, fmt.Errorf("cannot reserve the ID %s in the cluster: %w: repeat this command", id, err)
		}
		// Another node may have been added with this ID, and have released it, since first was chosen.
		r, err := readRoster(ctx, c)
		if _, used := r.change(id); err != nil || !used {
			return id, err
		}
		_, _ = c.Delete(ctx, claimKey(id)) // a key that stays does no harm
	}
}
