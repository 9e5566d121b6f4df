package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/life"
	"github.com/aiondb/aiondb-ha/protocol"
)

// fate is what becomes of a node that is off.
type fate int

const (
	returns fate = iota + 1 // with its disk
	replaced
)

// sites returns the nodes at the site of one, and those at the other site.
func (l *living) sites(id protocol.NodeID) (here, there []protocol.NodeID) {
	for _, n := range l.Nodes() {
		if (n.Machine <= siteNodes) == (l.Node(id).Machine <= siteNodes) {
			here = append(here, n.ID)
		} else {
			there = append(there, n.ID)
		}
	}
	return here, there
}

func commaList(ids []protocol.NodeID) string {
	return strings.ReplaceAll(protocol.ListNodes(ids), " ", "")
}

// operate carries an operation out. It aims at the last known primary, because another operation may have ended that.
func (l *living) operate(o life.Operation) error {
	_, _ = l.primary()
	primary := protocol.NodeID(l.lastPrimary.Load())
	here, there := l.sites(primary)
	neighbors := slices.DeleteFunc(slices.Clone(here), func(id protocol.NodeID) bool { return id == primary })
	near, far := neighbors[o.Variant%len(neighbors)], there[o.Variant%len(there)]
	victim := []protocol.NodeID{primary, primary, primary, near, far}[o.Variant%5]
	l.logf("%v begins, and node %d is primary", o, primary)
	switch o.Kind {
	case life.Kill:
		err := l.powerOff(0, victim)
		<-time.After(time.Duration(o.Variant%4) * time.Second) // shorter or longer than a failover
		return errors.Join(err, l.powerOn(victim))
	case life.Lose:
		return l.powerOff(replaced, victim)
	case life.Switchover:
		return l.order("switchover", "--to", near.String(), "--timeout", "60s")
	case life.Restart:
		if o.Variant%2 == 0 {
			return l.restartServers()
		}
		_, err := l.Terminate(victim, time.Minute)
		return errors.Join(err, l.powerOn(victim))
	case life.Recopy:
		id := []protocol.NodeID{near, near, near, far, far}[o.Variant%5]
		_, err := l.program(id, "postgres", "recopy", l.Node(id).DataDir)
		return err
	case life.Members:
		return l.changeMembers(far, victim)
	case life.Move:
		return l.order("move", "--to", commaList(there))
	case life.Disaster:
		return l.disaster(o.Variant, here, there)
	case life.Upgrade:
		return l.order("postgres", "upgrade", strconv.Itoa(l.next))
	case life.TakeBackup:
		return l.takeBackup()
	}
	return fmt.Errorf("there is no operation %v", o)
}

// powerOff kills nodes and their servers. With a fate, they stay off until the repair.
func (l *living) powerOff(f fate, ids ...protocol.NodeID) (err error) {
	l.power.Lock()
	defer l.power.Unlock()
	l.logf("nodes %v lose power", ids)
	for _, id := range ids {
		l.off[id] = max(l.off[id], f)
		_ = l.Pause(id) // it may be off already; otherwise it must not react to the end of its server
	}
	for _, id := range ids {
		err = errors.Join(err, l.SignalServer(id, syscall.SIGSTOP), l.SignalServer(id, syscall.SIGKILL))
		_ = l.Kill(id)
	}
	// A command ends with its machine, and the operator interrupts one that would wait for the repair.
	isOff := func(id protocol.NodeID) bool { return slices.Contains(ids, id) }
	for cancel, needs := range l.commands.Range {
		if f != 0 && slices.ContainsFunc(needs.([]protocol.NodeID), isOff) {
			(*cancel.(*context.CancelFunc))()
		}
	}
	return err
}

func (l *living) powerOn(id protocol.NodeID) error {
	l.power.Lock()
	defer l.power.Unlock()
	if l.off[id] != 0 || l.Running(id) {
		return nil
	}
	return l.Start(id)
}

func (l *living) restartServers() error {
	s, err := l.primary()
	if err == nil {
		_, err = l.program(s.NodeID, "postgres", "restart", l.Node(s.NodeID).DataDir)
	}
	return err
}

// voteWithin is how long the operator waits for a new vote before the next command.
const voteWithin = 10 * time.Second

// changeMembers gives one node a vote, and removes another or the same. The repair replaces that.
func (l *living) changeMembers(voter, leaver protocol.NodeID) error {
	if err := l.order("node", "add", l.Node(voter).Addr); err != nil {
		l.logf("node %d gets no vote: %v", voter, err) // or has one; the removal is refused if it needs that vote
	}
	holdsAtPace(l.t, voteWithin, lifePace, func() bool {
		s, _ := l.primary()
		return s.Quorum.Voters > siteNodes && s.Quorum.Confirmed
	})
	l.dismissed.Store(leaver, true)
	return l.order("node", "remove", leaver.String())
}

// disaster cuts the sites apart, lets the first write and archive on, destroys it, and recovers the other.
func (l *living) disaster(variant int, here, there []protocol.NodeID) error {
	for _, to := range there { // one by one, so that they end at different positions
		for _, from := range here {
			a, b := l.Node(from).Machine, l.Node(to).Machine
			if err := errors.Join(l.net.Cut(a, b), l.net.Cut(b, a)); err != nil {
				return err
			}
			defer func() { _, _ = l.net.Mend(a, b), l.net.Mend(b, a) }()
		}
		l.writesWithin(time.Second) // none, if another operation has left the site without a primary
	}
	if variant%2 == 0 {
		l.logf("a switchover at the doomed site: %v", l.order("switchover"))
	}
	for i := 0; i < variant%5 && l.writesWithin(time.Second); i++ {
		_ = l.switchWAL()
	}
	last := protocol.NodeID(l.lastPrimary.Load())
	err := l.powerOff(returns, here...)
	if variant%3 == 0 && slices.Contains(here, last) {
		err = errors.Join(err, l.powerOff(replaced, last))
	}
	return errors.Join(err, l.recoverAt(there))
}

// recoverAt follows the advice of `recover`, and records the loss that it states. A site that has got the majority from
// a move needs no recovery.
func (l *living) recoverAt(site []protocol.NodeID) error {
	var stated api.Recovery
	attempts := 0
	return l.retry("the recovery", func() error {
		if s, err := l.primary(); err == nil {
			if stated.Position != (protocol.Position{}) {
				l.note(func(r *life.Record) { r.Losses = append(r.Losses, life.Loss{After: stated.Position, Epoch: s.Epoch}) })
			}
			return nil
		} else if stated.Done {
			return err
		}
		attempts++
		via := site[attempts%len(site)]
		var preview api.Recovery
		out, err := l.program(via, "recover", "--json")
		if err = errors.Join(err, json.Unmarshal([]byte(out), &preview)); err != nil {
			return err
		}
		if slices.ContainsFunc(preview.Lost, func(id protocol.NodeID) bool { return slices.Contains(site, id) }) {
			return fmt.Errorf("nodes %v count as lost", preview.Lost) // one is still starting
		}
		out, err = l.program(via, "recover", "--json", "--yes", "--lost", commaList(preview.Lost))
		if stated = preview; err == nil { // a command that fails may have had its effect
			err = json.Unmarshal([]byte(out), &stated)
		}
		l.logf("recover states the loss after timeline %d, LSN %X: %v", stated.Position.Timeline,
			uint64(stated.Position.LSN), err)
		return errors.Join(err, errors.New("there is no primary yet"))
	})
}
