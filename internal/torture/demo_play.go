package torture

import (
	"context"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/localcluster"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// playPace is how long each writer pauses between two writes.
	playPace = 60 * time.Millisecond
	// watchEvery is the time between two checks of the nodes.
	watchEvery = 100 * time.Millisecond
	// restartAfter is how long a node stays down after the user has killed it.
	restartAfter = 3 * time.Second
	// lastProofTimeout limits the proof after the user has ended the demo.
	lastProofTimeout = 2 * time.Second
)

// play keeps the cluster running so that the user can try things. It reports events,
// restarts killed nodes, and ends with another proof.
func (d *demo) play(ctx context.Context) error {
	d.load.SetPace(playPace)
	d.printSuggestions(ctx)
	epoch := d.load.Epoch()
	downSince := map[protocol.NodeID]time.Time{}
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		for _, n := range d.cluster.Nodes() {
			since, known := downSince[n.ID]
			switch {
			case d.cluster.Running(n.ID) && known:
				delete(downSince, n.ID)
			case !d.cluster.Running(n.ID) && !known:
				downSince[n.ID] = time.Now()
				d.cluster.Excuse(n.ID)
				d.news("node %s has ended; it is restarted in %.0f s", d.Red(n.ID.String()), restartAfter.Seconds())
			case known && time.Since(since) >= restartAfter:
				if err := d.cluster.Start(n.ID); err != nil {
					return err
				}
				d.news("node %s restarts from its directory, pid %d", d.Green(n.ID.String()), d.cluster.PID(n.ID))
			}
		}
		if now := d.load.Epoch(); now > epoch {
			gap, first, _ := localcluster.Interruption(d.load.Acks(), epoch)
			d.news("node %s is primary in epoch %d: %s without an acknowledged write",
				d.Green(first.Node.String()), first.Epoch, d.Bold(term.Millis(gap)))
			epoch = now
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	d.Line("")
	return d.proveAgain()
}

// proveAgain repeats the proof for everything written so far. Without a primary there is
// no data to compare with, which is not a failure.
func (d *demo) proveAgain() error {
	ctx, cancel := context.WithTimeout(context.Background(), lastProofTimeout)
	defer cancel()
	primary, failure, err := d.judge(ctx)
	if err != nil {
		d.Line("  %s", d.Dim("there is no primary at the end: the last writes could not be checked"))
		return nil
	}
	d.printProof(primary)
	return failure
}

// news writes an event with the time of day.
func (d *demo) news(format string, args ...any) {
	d.Line("  %s  %s", d.Dim(time.Now().Format("15:04:05")), fmt.Sprintf(format, args...))
}

// printSuggestions lists commands to try.
func (d *demo) printSuggestions(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastProofTimeout)
	defer cancel()
	primary, err := d.primary(ctx)
	if err != nil {
		return // the commands need the IDs of a primary and a replica
	}
	replica := d.other(primary.NodeID)
	pid, api := d.cluster.PID(primary.NodeID), d.cluster.Node(replica).APIAddr
	d.Line("  %s  the cluster keeps running under a light load, until %s. Try:", d.Bold("your turn"), d.Bold("Ctrl-C"))
	d.Line("")
	table := term.NewTable()
	database := [2]string{fmt.Sprintf("%s log tail -f %s", d.cfg.Program, d.cluster.Node(replica).WALDir()),
		"the log of its database"}
	if d.cfg.Cluster.Engine.Server != "" {
		service, err := d.cluster.WriteService()
		if err != nil {
			return
		}
		database = [2]string{fmt.Sprintf("PGSERVICEFILE=%s psql service=%s", service, localcluster.ServiceName),
			"SQL on the primary, wherever it is; the clients write to the table demo"}
	}
	for _, s := range [][2]string{
		database,
		{fmt.Sprintf("kill -9 %d", pid), "kills the primary; it is restarted after a while"},
		{fmt.Sprintf("kill -STOP %d", pid), "stops the primary; kill -CONT resumes it"},
		{fmt.Sprintf("%s status --api http://%s", d.cfg.Program, api), "from any node"},
		{fmt.Sprintf("%s switchover --to %d --api http://%s", d.cfg.Program, replica, api),
			"a planned change of the primary"},
		{"http://" + api + "/", "the dashboard"},
	} {
		table.Row("", d.Cyan(s[0]), d.Dim(s[1]))
	}
	d.Table(table)
	d.Line("")
}
