package torture

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/playground"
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
	ctx, quit := context.WithCancel(ctx)
	var controls sync.WaitGroup
	defer controls.Wait()
	defer quit()
	page, pageAddr, err := openPage(ctx)
	if err != nil {
		return fmt.Errorf("open a port for the dashboard: %w", err)
	}
	ground := playground.New(d.cluster, d.load, func(action playground.Action, id protocol.NodeID) {
		d.news("%s node %s", d.Bold(string(action)), id)
	})
	controls.Go(func() { ground.Serve(ctx, page) })
	controls.Go(func() { term.ReadKeys(ctx, d.cfg.Keys, d.keys(ctx, ground, quit)) })
	d.printControls(ground.URL(pageAddr))
	d.printSuggestions(ctx)
	epoch := d.load.Epoch()
	downSince := map[protocol.NodeID]time.Time{}
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		for _, n := range d.cluster.Nodes() {
			since, known := downSince[n.ID]
			switch {
			case d.cluster.Running(n.ID) || ground.Holds(n.ID):
				delete(downSince, n.ID)
			case !known:
				downSince[n.ID] = time.Now()
				d.cluster.Excuse(n.ID)
				d.news("node %s has ended; it is restarted in %.0f s", d.Red(n.ID.String()), restartAfter.Seconds())
			case time.Since(since) >= restartAfter:
				if err := d.cluster.Start(n.ID); err != nil && !d.cluster.Running(n.ID) { // a key may have revived it
					return err
				}
				d.news("node %s restarts from its directory, pid %d", d.Green(n.ID.String()), d.cluster.PID(n.ID))
			}
		}
		if now := d.load.Epoch(); now > epoch {
			gap, first, _ := localcluster.Interruption(d.load.Acks(), epoch)
			d.news("node %s is primary in epoch %d: writes paused for %s",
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
	ctx, cancel := context.WithTimeout(context.Background(), d.scaled(lastProofTimeout))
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
	d.wrapped(d.Dim(time.Now().Format("  15:04:05  ")), fmt.Sprintf(format, args...))
}

// printSuggestions lists commands to try.
func (d *demo) printSuggestions(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, d.scaled(lastProofTimeout))
	defer cancel()
	primary, err := d.primary(ctx)
	if err != nil {
		return // the commands need the IDs of a primary and a replica
	}
	replica := d.other(primary.NodeID)
	pid, api := d.cluster.PID(primary.NodeID), d.cluster.Node(replica).APIAddr
	enter := "" // what precedes a command that uses the network
	if d.layout.Distant() {
		enter = fmt.Sprintf("nsenter -t %d -n ", d.cluster.PID(replica))
		if network.InUserNamespace() {
			enter += "-U --preserve-credentials "
		}
	}
	database := [2]string{fmt.Sprintf("%s log tail -f %s", d.cfg.Program, d.cluster.Node(replica).WALDir()),
		"the log of its database"}
	if d.cfg.Cluster.Engine.Server != "" {
		service, err := d.cluster.WriteService()
		if err != nil {
			return
		}
		database = [2]string{fmt.Sprintf("PGSERVICEFILE=%s %spsql service=%s", service, enter, localcluster.ServiceName),
			"SQL on the primary, wherever it is; the clients write to the table demo"}
	}
	switchover := fmt.Sprintf("%s switchover --to %d --api http://%s", d.cfg.Program, replica, api)
	if file := d.cluster.Node(replica).TokenFile; file != "" {
		switchover += " --api-token-file " + file
	}
	for _, s := range [][2]string{
		database,
		{fmt.Sprintf("kill -9 %d", pid), "kills the primary; it is restarted after a while"},
		{enter + fmt.Sprintf("%s status --api http://%s", d.cfg.Program, api), "the cluster, from any node"},
		{enter + switchover, "a planned change of the primary"},
	} {
		d.wrapped("    ", d.Dim("# "+s[1]))
		const indent, more = "    ", " \\"
		d.Line(indent+"%s", d.Cyan(strings.Join(term.Wrap(s[0], screenWidth-len(indent+more)), more+"\n"+indent)))
	}
	d.Line("")
}
