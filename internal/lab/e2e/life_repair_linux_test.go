package e2e

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// repair does what the manual tells an operator, until one site has three voters, and the other three replicas. No
// operation may run meanwhile.
func (l *living) repair() {
	for id, f := range l.off {
		if f == returns {
			delete(l.off, id)
			l.must(l.powerOn(id))
		}
	}
	joining := map[protocol.NodeID]bool{}
	l.must(l.retry("the repair", func() error {
		s, err := l.primary()
		if err != nil {
			return err
		}
		members, err := l.API(s.NodeID).Nodes(l.t.Context())
		if err != nil {
			return err
		}
		if err := errors.Join(l.discardOnAdvice(s), l.replaceMachines(s, members, joining)); err != nil {
			return err
		}
		if exited := l.Exited(); exited != nil {
			l.t.Fatal(exited)
		}
		return l.restoreShape(s, members)
	}))
	l.logf("repaired, and node %d is primary", l.lastPrimary.Load())
}

func (l *living) discardOnAdvice(s api.Status) (err error) {
	for _, f := range s.Findings {
		if f.Code == findings.ForeignData && strings.Contains(f.Text, "node discard "+f.Node.String()) {
			err = errors.Join(err, errors.New(f.Text), l.order("node", "discard", f.Node.String()))
		}
	}
	return err
}

// removeLost follows the advice of a refusal if a move waits for the node.
func (l *living) removeLost(id protocol.NodeID) error {
	err := l.order("node", "remove", "--yes", id.String())
	if err != nil && strings.Contains(err.Error(), "move back first") {
		_, others := l.sites(id)
		l.logf("the move back: %v", l.order("move", "--to", commaList(others)))
	}
	return err
}

// replaceMachines removes lost nodes, and gives each machine without a member an empty disk and a new node. It returns
// nil if there was nothing to do.
func (l *living) replaceMachines(s api.Status, members []api.NodeInfo, joining map[protocol.NodeID]bool) (err error) {
	for _, n := range l.Nodes() {
		awaited := func(f protocol.Finding) bool { return f.Code == findings.LostInRecovery && f.Node == n.ID }
		member := slices.ContainsFunc(s.Findings, awaited) ||
			slices.ContainsFunc(members, func(m api.NodeInfo) bool { return m.NodeID == n.ID })
		switch _, dismissed := l.dismissed.Load(n.ID); {
		case member && l.off[n.ID] == replaced:
			err = errors.Join(err, fmt.Errorf("node %d is lost", n.ID), l.removeLost(n.ID))
		case joining[n.ID]:
			refused := l.order("node", "add", "--replica", "--yes", n.Addr)
			joining[n.ID] = refused != nil
			err = errors.Join(err, fmt.Errorf("node %d is new", n.ID), refused)
		case !member && !dismissed && l.off[n.ID] != replaced:
			err = errors.Join(err, fmt.Errorf("node %d is no member: %q", n.ID, s.Warnings))
		case !member:
			l.Excuse(n.ID)
			if err := errors.Join(l.powerOff(replaced, n.ID), os.RemoveAll(n.DataDir)); err != nil {
				return err
			}
			l.Leave(n.ID)
		}
	}
	for l.FreeMachine() != 0 {
		n, failed := l.Join()
		l.must(failed)
		joining[n.ID], err = true, fmt.Errorf("node %d is new", n.ID)
	}
	return err
}

// restoreShape returns nil if all nodes stream from the primary, and exactly those at its site vote.
func (l *living) restoreShape(s api.Status, members []api.NodeInfo) error {
	for _, f := range s.Findings {
		if slices.Contains([]string{findings.MovePending, findings.NodeLeaving, findings.UpgradeUnfinished,
			findings.DatabaseDown, findings.LostInRecovery}, f.Code) {
			return errors.New(f.Text)
		}
	}
	streams, err := l.ask(s.NodeID, `select distinct substring(application_name from '^aiondb_ha_node\d+')
		from pg_stat_replication where state = 'streaming' and application_name like 'aiondb_ha_node%'`)
	if len(streams) != len(members)-1 {
		return errors.Join(fmt.Errorf("only %v stream: %q", streams, s.Warnings), err)
	}
	here, _ := l.sites(s.NodeID)
	if slices.ContainsFunc(members, func(m api.NodeInfo) bool { return m.Voter != slices.Contains(here, m.NodeID) }) {
		return errors.Join(fmt.Errorf("the voters are not %v", here), l.order("move", "--to", commaList(here)))
	}
	return nil
}
