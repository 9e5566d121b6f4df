package torture

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// diskPatience is how long a node whose disk has space again may take to continue
	// by itself. After that it is restarted.
	diskPatience = 3 * time.Second
	// successorTimeout limits the wait for the successor of a paused primary.
	successorTimeout = 10 * time.Second
	// switchoverTimeout limits the wait for the answer to a switchover.
	switchoverTimeout = 20 * time.Second
	// afterResume is how long a combination lasts after its paused node was resumed.
	afterResume = 300 * time.Millisecond
)

// inject executes the fault of a step. All disruptions are over when it returns, even
// after an error. An error means that the fault could not be injected, or that a node
// misbehaved.
func (j *injector) inject(ctx context.Context, s Step, node, other protocol.NodeID) error {
	switch s.Fault {
	case FaultKill:
		if err := j.kill(node); err != nil {
			return err
		}
		hold(ctx, s.For)
		return j.start(node)
	case FaultPause:
		return j.pauseFor(ctx, node, s.For)
	case FaultStutter:
		return repeat(ctx, s, func() error { return j.pauseFor(ctx, node, s.For) })
	case FaultPauseAll:
		return j.pauseAll(ctx, s)
	case FaultIsolate:
		return j.cutFor(ctx, s.For, j.pathsOf(node, true, true, s.Variant)...)
	case FaultOneWay:
		return j.cutFor(ctx, s.For, j.pathsOf(node, s.Variant, !s.Variant, false)...)
	case FaultPartial:
		return j.cutFor(ctx, s.For, path{node, other}, path{other, node})
	case FaultFlap:
		return repeat(ctx, s, func() error { return j.cutFor(ctx, s.For, j.pathsOf(node, true, true, s.Variant)...) })
	case FaultSlowNet:
		return j.slowFor(ctx, node, s.For)
	case FaultDiskFull:
		return j.fillDisk(ctx, s, node)
	case FaultReadOnly:
		return j.breakDisk(ctx, s, node)
	case FaultSwitchover:
		to := other
		if s.Variant || j.cluster.Node(to).Witness {
			to = protocol.NoNode // the best replica
		}
		j.switchover(ctx, node, to)
		return nil
	case FaultStorm:
		j.storm(ctx, s)
		return nil
	case FaultTerminate:
		if err := j.terminate(node); err != nil {
			return err
		}
		hold(ctx, s.For)
		return j.start(node)
	case FaultCalm:
		hold(ctx, s.For)
		return nil
	case FaultRestart:
		return j.rollingRestart(ctx, s)
	case FaultBlackout:
		return j.blackout(ctx, s)
	case FaultLoginStorm:
		return j.loginStorm(ctx, s)
	case FaultWipe:
		return j.wipe(ctx, s, node)
	case FaultVoter:
		if s.Target == OnNew {
			return j.add(ctx, s)
		}
		return j.remove(ctx, s, node)
	case FaultSettings:
		return j.changeSettings(ctx, s, node)
	case FaultTiming:
		return j.changeTiming(ctx, s, other)
	case FaultDouble:
		return j.double(ctx, s, node)
	case FaultBacklog:
		return j.backlog(ctx, s, node, other)
	case FaultDatabase:
		return j.ail(ctx, s, node)
	case FaultStrangers:
		return j.strangers(ctx, s)
	case FaultWakeKill:
		return j.resumeAndKill(ctx, s, node)
	case FaultSwitchoverKill:
		return j.killDuringSwitchover(ctx, s, node, other)
	case FaultRejoinKill:
		return j.killWhileStarting(ctx, s, node)
	case FaultCutPause:
		mend, err := j.cut(path{node, other}, path{other, node})
		if err != nil {
			return err
		}
		err = j.pauseFor(ctx, node, s.For)
		hold(ctx, afterResume)
		return errors.Join(err, mend())
	}
	return fmt.Errorf("unknown fault %q", s.Fault)
}

// repeat injects a fault as many times as the step requires, with pauses in between.
func repeat(ctx context.Context, s Step, fault func() error) error {
	for range s.Turns {
		if err := fault(); err != nil {
			return err
		}
		hold(ctx, s.For/2)
	}
	return nil
}

// pauseAll stops every node, and resumes them one by one.
func (j *injector) pauseAll(ctx context.Context, s Step) error {
	var resumes []func() error
	var errs []error
	for _, n := range j.cluster.Nodes() {
		resume, err := j.pause(n.ID)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		resumes = append(resumes, resume)
	}
	hold(ctx, s.For)
	for i := range resumes {
		errs = append(errs, resumes[(i+s.Pick)%len(resumes)]())
		if s.Variant {
			hold(ctx, s.For/4)
		}
	}
	return errors.Join(errs...)
}

// switchover requests a switchover through a third node, because any node must be able to
// do that. A refusal is not a violation, because only the view of the clients counts.
func (j *injector) switchover(ctx context.Context, from, to protocol.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, j.scaled(switchoverTimeout))
	defer cancel()
	via := from
	for _, n := range j.cluster.Nodes() {
		if n.ID != from && n.ID != to && j.cluster.Running(n.ID) {
			via = n.ID
		}
	}
	err := j.cluster.Switchover(ctx, via, to)
	if err != nil && ctx.Err() == nil {
		j.note("the switchover from node %d to node %d: %v", from, to, err)
	}
	return err == nil
}

// storm requests a switchover from all nodes at the same time, each to its neighbour.
// Most requests are refused.
func (j *injector) storm(ctx context.Context, s Step) {
	ctx, cancel := context.WithTimeout(ctx, j.scaled(switchoverTimeout))
	defer cancel()
	nodes := j.cluster.Nodes()
	for range s.Turns {
		var requests sync.WaitGroup
		for i, n := range nodes {
			to := nodes[(i+1+s.Pick)%len(nodes)].ID
			requests.Go(func() { _ = j.cluster.Switchover(ctx, n.ID, to) })
		}
		requests.Wait()
	}
}

// rollingRestart restarts one node after the other.
func (j *injector) rollingRestart(ctx context.Context, s Step) error {
	for _, n := range j.cluster.Nodes() {
		if ctx.Err() != nil {
			return nil
		}
		if err := j.terminate(n.ID); err != nil {
			return err
		}
		hold(ctx, s.For)
		if err := j.start(n.ID); err != nil {
			return err
		}
		if _, err := j.waitWhole(ctx); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// blackout kills all nodes, and starts them again one by one.
func (j *injector) blackout(ctx context.Context, s Step) error {
	var errs []error
	nodes := j.cluster.Nodes()
	for _, n := range nodes {
		errs = append(errs, j.kill(n.ID))
	}
	hold(ctx, s.For)
	for i := range nodes {
		errs = append(errs, j.start(nodes[(i+s.Pick)%len(nodes)].ID))
	}
	return errors.Join(errs...)
}

// wipe empties the directory of a node, and has it replaced. The replacement needs a majority
// of the voters, so all other nodes have to run. The end of the run prevents a wipe, but does not
// interrupt a replacement, because the node would stay without a vote.
func (j *injector) wipe(ctx context.Context, s Step, id protocol.NodeID) error {
	epoch := j.load.Epoch()
	if err := j.kill(id); err != nil {
		return err
	}
	if err := j.awaitOthers(ctx, s, epoch); err != nil || ctx.Err() != nil {
		if ctx.Err() != nil {
			err = nil
		}
		return errors.Join(err, j.start(id))
	}
	if err := removeContents(j.cluster.Node(id).DataDir); err != nil {
		return err
	}
	hold(ctx, s.For)
	if err := j.start(id); err != nil {
		return err
	}
	defer j.disrupt(Down, id, protocol.NoNode)() // it has no vote
	return j.change(ctx, s, id, j.cluster.Replace)
}

// awaitOthers waits until the running nodes are well. If the primary was killed, they need a
// primary of an epoch after the given one first.
func (j *injector) awaitOthers(ctx context.Context, s Step, epoch protocol.Epoch) error {
	limited, cancel := context.WithTimeout(ctx, j.scaled(wholeTimeout))
	defer cancel()
	if s.Target == OnPrimary {
		if _, err := j.load.WaitEpoch(limited, epoch); err != nil {
			return err
		}
	}
	_, err := j.waitRunning(limited)
	return err
}

// removeContents empties a directory. It does not remove the directory itself, which
// may be a mounted disk.
func removeContents(dir string) error {
	entries, err := os.ReadDir(dir)
	errs := []error{err}
	for _, e := range entries {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	return errors.Join(errs...)
}

// aim makes a node primary if the step is to hit the primary.
func (j *injector) aim(ctx context.Context, s Step, id protocol.NodeID) {
	if s.Target != OnPrimary || j.cluster.Node(id).Witness {
		return
	}
	limited, cancel := context.WithTimeout(ctx, j.scaled(successorTimeout))
	defer cancel()
	if p, err := j.cluster.WaitPrimary(limited, 0); err == nil && p.NodeID != id {
		j.switchover(limited, p.NodeID, id)
	}
}

// fillDisk fills the disk of a node, which has a separate one.
func (j *injector) fillDisk(ctx context.Context, s Step, id protocol.NodeID) error {
	n := j.cluster.Node(id)
	j.aim(ctx, s, id)
	if err := j.sandbox.Fill(n.DataDir); err != nil {
		return err
	}
	end := j.disrupt(Full, n.ID, protocol.NoNode)
	hold(ctx, s.For)
	if err := j.sandbox.Free(n.DataDir); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, j.scaled(diskPatience))
	defer cancel()
	_, err := j.waitWhole(limited)
	if err == nil || ctx.Err() != nil {
		end()
		return nil
	}
	if !j.cluster.Running(n.ID) {
		j.cluster.Excuse(n.ID)
		j.note("node %d ended while its disk was full; it was started again", n.ID)
	} else {
		j.note("node %d did not recover within %v after its disk had space again; it was restarted", n.ID,
			j.scaled(diskPatience))
		if _, err := j.cluster.Terminate(n.ID, j.scaled(endGrace)); err != nil {
			return err
		}
	}
	end()
	return j.start(n.ID)
}

// resumeAndKill pauses the primary until it has a successor. Then it resumes the old
// primary and kills the successor.
func (j *injector) resumeAndKill(ctx context.Context, s Step, id protocol.NodeID) error {
	epoch := j.load.Epoch()
	resume, err := j.pause(id)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, j.scaled(successorTimeout))
	defer cancel()
	first, err := j.load.WaitEpoch(limited, epoch)
	for err == nil && first.Node == id {
		// It became primary again just before the pause, in an epoch that no client
		// had seen yet.
		first, err = j.load.WaitEpoch(limited, first.Epoch)
	}
	if err != nil {
		if ctx.Err() != nil {
			return resume()
		}
		return errors.Join(fmt.Errorf("the paused primary was not replaced: %w", err), resume())
	}
	hold(ctx, s.For)
	if s.Variant {
		err = errors.Join(resume(), j.kill(first.Node))
	} else {
		err = errors.Join(j.kill(first.Node), resume())
	}
	hold(ctx, s.For/2)
	return errors.Join(err, j.start(first.Node))
}

// killDuringSwitchover kills one of the two nodes that take part in a switchover.
func (j *injector) killDuringSwitchover(ctx context.Context, s Step, from, to protocol.NodeID) error {
	var request sync.WaitGroup
	requestCtx, cancel := context.WithCancel(ctx)
	request.Go(func() { j.switchover(requestCtx, from, to) })
	hold(ctx, s.For)
	victim := from
	if s.Variant {
		victim = to
	}
	err := j.kill(victim)
	hold(ctx, 2*time.Second)
	cancel()
	request.Wait()
	return errors.Join(err, j.start(victim))
}

// killWhileStarting kills a node several times while it starts.
func (j *injector) killWhileStarting(ctx context.Context, s Step, id protocol.NodeID) error {
	for range s.Turns {
		if err := j.kill(id); err != nil {
			return err
		}
		if err := j.start(id); err != nil {
			return err
		}
		hold(ctx, s.For)
	}
	return nil
}
