package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// otherSettings returns settings that differ from those of the other nodes. The last one lists
// fewer nodes, but not fewer than up to id if that is in the list.
func (j *injector) otherSettings(s Step, id protocol.NodeID) []string {
	peers := j.cluster.PeerSettings(id)
	for i, setting := range peers {
		if name, list, _ := strings.Cut(setting, "="); strings.Contains(list, ",") {
			all := strings.Split(list, ",")
			peers[i] = name + "=" + strings.Join(all[:max(len(all)-1, min(int(id), len(all)))], ",")
		}
	}
	times := func(interval, timeout, election int) []string {
		return []string{fmt.Sprintf("AIONDB_HA_HEALTH_CHECK_INTERVAL_MS=%d", interval),
			fmt.Sprintf("AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=%d", timeout),
			fmt.Sprintf("AIONDB_HA_ELECTION_TIMEOUT_MS=%d", election)}
	}
	sets := [][]string{times(200, 1000, 2000), times(50, 150, 400), peers}
	return sets[s.N%len(sets)]
}

// changeSettings restarts some nodes with other settings, one after the other, as an operator
// does who has not finished. Then the primary is paused. Afterwards all settings are equal again.
func (j *injector) changeSettings(ctx context.Context, s Step, first protocol.NodeID) error {
	changed := []protocol.NodeID{first}
	if s.Variant { // all nodes but one
		for _, n := range j.cluster.Nodes() {
			if n.ID != first && len(changed) < len(j.cluster.Nodes())-1 {
				changed = append(changed, n.ID)
			}
		}
	}
	for _, id := range changed {
		if err := j.restartWith(ctx, id, j.otherSettings(s, id)); err != nil {
			return err
		}
	}
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), j.scaled(wholeTimeout))
	defer cancel()
	primary, err := j.primary(limited)
	if err == nil {
		err = j.pauseFor(ctx, primary.NodeID, s.For)
	}
	for _, id := range changed { // also at the end of the run
		err = errors.Join(err, j.restartWith(context.WithoutCancel(ctx), id, nil))
	}
	return err
}

// changeTiming changes the timeouts of the cluster, and pauses the primary while the nodes adopt
// them. Then it changes them back.
func (j *injector) changeTiming(ctx context.Context, s Step, via protocol.NodeID) error {
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), j.scaled(wholeTimeout))
	defer cancel()
	client := j.cluster.API(via)
	usual, err := client.Timing(limited)
	if err != nil {
		return err
	}
	other := api.Timing{HealthCheckTimeoutMS: 4 * usual.HealthCheckTimeoutMS}
	if s.Variant {
		other.HealthCheckTimeoutMS = usual.HealthCheckTimeoutMS / 2
	}
	set := func(t api.Timing) error {
		return settle(limited, func() error {
			_, err := client.SetTiming(limited, t, "torture")
			return err
		})
	}
	if err := set(other); err != nil {
		return err
	}
	primary, err := j.primary(limited)
	if err == nil {
		err = j.pauseFor(ctx, primary.NodeID, s.For)
	}
	restore := func() error { return set(usual.Timing) }
	if usual.Automatic {
		restore = func() error {
			return settle(limited, func() error {
				_, err := client.AutoTiming(limited, "torture")
				return err
			})
		}
	}
	if back := restore(); err != nil || back != nil {
		return errors.Join(err, back)
	}
	// The primary hands over once more, which must not look like a failover without a fault.
	return j.cluster.Wait(limited, "every node to adopt the timing", func(statuses []localcluster.Status) bool {
		waits := func(s localcluster.Status) bool {
			if usual.Automatic {
				return !s.Timing.Automatic || !s.Timing.Adopted && s.Timing.PrimaryTimeoutMS == 0
			}
			return !s.Timing.Adopted || s.Timing.Timing != usual.Timing
		}
		return len(statuses) == len(j.cluster.Nodes()) && !slices.ContainsFunc(statuses, waits)
	})
}

// settleTries is how often an order is given whose outcome stays unknown.
const settleTries = 3

// settle gives an order that is safe to repeat, and does so after an unknown outcome, as an operator would. A short
// timeout can cost the leader its leadership during the commit.
func settle(ctx context.Context, order func() error) (err error) {
	for range settleTries {
		if err = order(); !errors.Is(err, api.ErrOutcomeUnknown) || ctx.Err() != nil {
			break
		}
	}
	return err
}

// restartWith restarts a node with these settings besides the usual ones, and waits until it is
// well.
func (j *injector) restartWith(ctx context.Context, id protocol.NodeID, settings []string) error {
	if err := j.terminate(id); err != nil {
		return err
	}
	j.settings[id] = settings
	if err := j.start(id); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, j.scaled(wholeTimeout))
	defer cancel()
	_, err := j.waitWhole(limited)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// double starts a second node with the ID of a node, and with an empty directory. It must not
// take the place of the first, whether that runs or not.
func (j *injector) double(ctx context.Context, s Step, id protocol.NodeID) (err error) {
	second, err := localcluster.New(localcluster.Config{
		Nodes: 1, Binary: j.binary, Engine: j.engine,
		Host:   func(int) string { return j.sandbox.Host(j.machine(id)) },
		Around: func(_ int, start func() error) error { return j.sandbox.Around(j.machine(id), start) },
		NodeEnv: func(own localcluster.Node) []string {
			return append(j.cluster.PeerSettings(id), "AIONDB_HA_NODE_ID="+id.String(),
				"AIONDB_HA_ADVERTISE_ADDR="+own.Addr, "AIONDB_HA_AUTH_TOKEN_FILE="+j.cluster.SecretPath())
		},
	})
	if err != nil {
		return err
	}
	defer second.Shutdown(false)
	if s.Variant {
		if err := j.kill(id); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, j.start(id)) }()
	}
	if err := second.Start(1); err != nil {
		return err
	}
	hold(ctx, s.For)
	if status, err := second.Status(ctx, 1); err == nil && status.Primary != protocol.NoNode {
		j.violation("a second node %d, with an empty directory, takes part in the cluster", id)
	}
	return nil
}

const (
	// backlogValues is how many values of the largest size a node has to catch up with.
	backlogValues = 24
	// backlogPause is how long the primary stops at least. Then it is replaced.
	backlogPause = 500 * time.Millisecond
)

// backlog writes large values while a replica is down. When the replica receives them, the
// primary stops in the middle.
func (j *injector) backlog(ctx context.Context, s Step, primary, replica protocol.NodeID) error {
	if err := j.kill(replica); err != nil {
		return err
	}
	value := []byte(strings.Repeat("\x01", api.MaxValueLen)) // takes six times as much in JSON
	for i := range backlogValues {
		limited, cancel := context.WithTimeout(ctx, j.scaled(successorTimeout))
		_, err := j.cluster.API(primary).Put(limited, "backlog/"+protocol.NodeID(i).String(), value)
		cancel()
		if err != nil && ctx.Err() == nil {
			j.note("writing a large value: %v", err)
			break
		}
	}
	if err := j.start(replica); err != nil {
		return err
	}
	hold(ctx, s.For)
	return j.pauseFor(ctx, primary, max(s.For, backlogPause))
}
