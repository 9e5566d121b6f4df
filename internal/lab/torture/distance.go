package torture

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// BoundRoundTrips is by how many of a layout's longest round trips each default bound grows. A timeout at distance
// takes about 8 and a failover at most 20.
const BoundRoundTrips = 30

// What FaultSlowNet adds to the links from a node.
const slowDelay, slowJitter, slowLoss = 15 * time.Millisecond, 10 * time.Millisecond, 0.02

// scaled returns a bound or a wait of a cluster on loopback for the layout of this one.
func (j *injector) scaled(d time.Duration) time.Duration {
	return d + BoundRoundTrips*j.layout.RoundTrip()
}

// slowedBy returns what scaled would add for the delay of FaultSlowNet, if that fault was under way during an interval.
func (j *injector) slowedBy(during localcluster.Interval) time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	if slices.ContainsFunc(j.disruptions, func(d Disruption) bool {
		return d.Kind == Slow && d.From < during.To && d.To > during.From
	}) {
		return BoundRoundTrips * slowDelay
	}
	return 0
}

// place gives the machines the links of the layout.
func (j *injector) place() error {
	if !j.layout.Distant() {
		return nil
	}
	if err := j.sandbox.CheckDistance(); err != nil {
		return fmt.Errorf("the layout %s needs network namespaces and tun devices: %w: "+
			"run it on Linux as root, or without a layout", j.layout.Name, err)
	}
	return j.sandbox.Place(j.layout)
}

// waitEligible waits until every running node with data may become primary. Beside a witness, a node that has caught
// up may not yet, and the loss of the primary would rightly end all writes.
func (j *injector) waitEligible(ctx context.Context) error {
	if j.layout.Witness == 0 {
		return nil
	}
	return j.cluster.Wait(ctx, "every node with data to be eligible", func(all []localcluster.Status) bool {
		return !slices.ContainsFunc(j.cluster.DataNodes(), func(n localcluster.Node) bool {
			eligible := func(s localcluster.Status) bool { return s.NodeID == n.ID && s.Aside == "" }
			return j.cluster.Running(n.ID) && !slices.ContainsFunc(all, eligible)
		})
	})
}

// noteLateness warns if the links were much slower than the layout, because the nodes may get the blame.
func (j *injector) noteLateness() {
	const harmless = 100 * time.Millisecond
	if late := j.sandbox.Lateness(); late > harmless {
		j.step = Step{} // it concerns the whole run
		j.note("this machine was too busy to carry packets on time: they came up to %v late", late.Round(grain))
	}
}

// BusyIn returns the number of busy processes that a layout has on this machine.
func BusyIn(l layout.Layout) int { return l.BusyPerCore * runtime.NumCPU() }

// slowFor delays and drops the packets from a node to all others for a while, beyond what the layout does.
func (j *injector) slowFor(ctx context.Context, id protocol.NodeID, d time.Duration) error {
	from := j.machine(id)
	var err error
	for to := 1; to <= len(j.cluster.Machines()) && err == nil; to++ {
		if to != from {
			link := j.layout.Link(from, to)
			link.Delay, link.Jitter, link.Loss = link.Delay+slowDelay, link.Jitter+slowJitter, link.Loss+slowLoss
			err = j.sandbox.SetLink(from, to, link)
		}
	}
	if err == nil {
		end := j.disrupt(Slow, id, protocol.NoNode)
		hold(ctx, d)
		end()
	}
	return errors.Join(err, j.sandbox.Place(j.layout))
}
