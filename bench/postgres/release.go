package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/aiondb/aiondb-ha/bench/pgbench"
	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// acksBeforeFault is how many commits a primary acknowledges before it is replaced.
const acksBeforeFault = 100

// defaultTiming undoes the longer timeouts of a localcluster.
var defaultTiming = []string{"AIONDB_HA_HEALTH_CHECK_INTERVAL_MS=", "AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=",
	"AIONDB_HA_ELECTION_TIMEOUT_MS="}

// patientTiming keeps the primary while pgbench takes all cores.
var patientTiming = []string{"AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=2000", "AIONDB_HA_ELECTION_TIMEOUT_MS=5000"}

// figure is one measurement of a running cluster.
type figure struct {
	name    string
	measure func(context.Context, cluster) (float64, error)
}

// compareRelease compares this version with an earlier one. Both clusters run all the time and take short turns, so
// that other work on the machine slows both alike.
func compareRelease(ctx context.Context, o options, out, progress io.Writer) error {
	fmt.Fprintf(out, "%-22s %10s %10s %7s  (medians)\n", "", "this", "release", "ratio")
	err := comparePair(ctx, o, "faults", defaultTiming, out, progress,
		pause("failover, ms", func(_ context.Context, c cluster, id protocol.NodeID) error {
			return errors.Join(c.SignalServer(id, syscall.SIGKILL), c.Kill(id))
		}),
		pause("switchover, ms", func(ctx context.Context, c cluster, id protocol.NodeID) error {
			return c.Switchover(ctx, id, protocol.NoNode)
		}))
	if err != nil || o.onlyFaults {
		return err
	}
	filled := map[cluster]bool{}
	return comparePair(ctx, o, "rates", patientTiming, out, progress, rate(o, 1, filled), rate(o, 16, filled))
}

// comparePair starts a cluster of each version, and prints a line for each figure.
func comparePair(ctx context.Context, o options, name string, env []string, out, progress io.Writer,
	figures ...figure) (err error) {
	var both [2]cluster
	for who, binary := range []string{o.binary, o.release} {
		if both[who], err = newCluster(binary, filepath.Join(o.dir, fmt.Sprint(name, who)), env); err != nil {
			return err
		}
		defer both[who].close()
		starting, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		if _, _, err := both[who].start(starting); err != nil {
			return err
		}
		if o.archive {
			if err := both[who].archive(starting, o); err != nil {
				return err
			}
		}
	}
	for _, f := range figures {
		var values [2][]float64
		if err := turns.Take(o.rounds, [2]string{"this version", "the release"}, progress, func(who int) error {
			limited, cancel := context.WithTimeout(ctx, startTimeout+o.length)
			defer cancel()
			value, err := f.measure(limited, both[who])
			values[who] = append(values[who], value)
			return err
		}); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		ratios := make([]float64, o.rounds)
		for i := range ratios {
			ratios[i] = values[0][i] / values[1][i]
		}
		fmt.Fprintf(out, "%-22s %10.0f %10.0f %7.3f\n", f.name, turns.Median(values[0]), turns.Median(values[1]),
			turns.Median(ratios))
	}
	return nil
}

// archive restarts a cluster with a WAL archive in the directory of its first node.
func (c cluster) archive(ctx context.Context, o options) error {
	command := fmt.Sprintf(`archive_command = 'mkdir -p "%[1]s" && cp %%p "%[1]s/%%f"'`,
		filepath.Join(c.Nodes()[0].PostgresDir(), "archive"))
	for _, n := range c.Nodes() {
		server := pgbench.Server{Bin: o.bin, Socket: n.PostgresDir(), Port: n.PostgresPort()}
		for _, setting := range []string{"archive_mode = on", command} {
			if err := server.Execute(ctx, "ALTER SYSTEM SET "+setting); err != nil {
				return err
			}
		}
	}
	if err := c.stop(); err != nil {
		return err
	}
	_, _, err := c.start(ctx)
	return err
}

// awaitDirect waits until no replica is on the relay, as in a cluster that has run for a while. A release without
// direct streams reports no way.
func awaitDirect(ctx context.Context, c cluster) error {
	return c.Wait(ctx, "direct streams", func(all []localcluster.Status) bool {
		return !slices.ContainsFunc(all, func(s localcluster.Status) bool {
			return s.Condition != nil && s.Condition.Stream == "relay"
		})
	})
}

// rate measures the transactions per second of pgbench.
func rate(o options, clients int, filled map[cluster]bool) figure {
	return figure{fmt.Sprintf("pgbench -c %d, 1/s", clients), func(ctx context.Context, c cluster) (float64, error) {
		socket, port, err := c.primary(ctx)
		err = errors.Join(err, awaitDirect(ctx, c))
		server := pgbench.Server{Bin: o.bin, Socket: socket, Port: port}
		if err == nil && !filled[c] {
			filled[c], err = true, server.Fill(ctx, o.scale)
		}
		if err != nil {
			return 0, err
		}
		rates, err := server.Rates(ctx, []int{clients}, o.length)
		if err != nil {
			return 0, err
		}
		return rates[0], nil
	}}
}

// pause measures how long a fault of the primary interrupts commits. The cluster is whole again afterwards.
func pause(name string, fault func(context.Context, cluster, protocol.NodeID) error) figure {
	return figure{name, func(ctx context.Context, c cluster) (float64, error) {
		if err := awaitDirect(ctx, c); err != nil {
			return 0, err
		}
		load, err := c.NewLoad(localcluster.LoadConfig{})
		if err != nil {
			return 0, err
		}
		err = load.WaitAcks(ctx, acksBeforeFault)
		old, waitErr := c.WaitWhole(ctx)
		if err = errors.Join(err, waitErr); err == nil {
			err = fault(ctx, c, old.NodeID)
		}
		if err == nil {
			_, err = load.WaitEpoch(ctx, old.Epoch)
		}
		if err = errors.Join(err, load.Close()); err == nil && !c.Running(old.NodeID) {
			err = c.Start(old.NodeID)
		}
		if err != nil {
			return 0, err
		}
		gap, _, ok := localcluster.Interruption(load.Acks(), old.Epoch)
		if !ok {
			return 0, errors.New("the clients have seen no change of the primary")
		}
		_, err = c.WaitWhole(ctx)
		return localcluster.Milliseconds(gap), err
	}}
}
