package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

func setupEvents(fs *pflag.FlagSet) runner {
	follow := fs.Bool("follow", false, "print new events as they happen, until Ctrl-C")
	after := fs.Uint64("after", 0, "only events with a number above `N`")
	failovers := fs.Bool("failover", false, "the failovers of the cluster, and the steps of the last one")
	return func(a *app, in *input) error {
		if *failovers && (*follow || *after > 0) {
			return misused("--failover shows the whole cluster: omit --follow and --after, which are for one node")
		}
		c, err := a.client(in)
		if err != nil {
			return err
		}
		if *failovers {
			return a.failovers(in, c)
		}
		if *follow {
			return receive(a, c.Follow(a.ctx, *after), func(e api.Event) error { return a.event(in, e) })
		}
		events, err := c.Events(a.ctx, *after)
		if err != nil {
			return err
		}
		for _, e := range events {
			if err := a.event(in, e); err != nil {
				return err
			}
		}
		return nil
	}
}

// receive shows events until the user has seen enough.
func receive[T any](a *app, events iter.Seq2[T, error], show func(T) error) error {
	begun := false
	for event, err := range events {
		if begun = begun || err == nil || errors.Is(err, api.ErrStreamEnded); !begun {
			return err
		}
		if err == nil {
			if err = show(event); err != nil {
				return err
			}
			continue
		}
		if answer := (*api.Error)(nil); errors.As(err, &answer) && answer.Status/100 == 4 {
			return err
		}
		fmt.Fprintf(a.stderr, "%v: trying again\n", term.Safe(err.Error()))
	}
	return nil
}

// barWidth is how many columns the longest step takes.
const barWidth = 24

// failovers shows the latest failovers of the cluster, and how long each step of the last one took.
func (a *app) failovers(in *input, c *api.Client) error {
	all, err := c.Failovers(a.ctx)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(all)
	}
	for _, n := range all.Silent {
		fmt.Fprintf(a.stderr, "the journal of node %s is missing: %s\n", n.NodeID, term.Safe(n.Reason))
	}
	if len(all.Failovers) == 0 {
		return errors.New("no failover yet: no node has been primary")
	}
	style := a.style()
	list := term.NewTable("EPOCH", "PRIMARY", "SINCE", "TOOK", "CAUSE").Right(0, 3)
	for _, f := range all.Failovers {
		took := "?" // the new primary was lost before it passed its steps on
		if len(f.Steps) > 0 {
			took = fmt.Sprintf("%.1f ms", f.TotalMS)
		}
		if f.First {
			f.Cause = "first start"
		}
		list.Row(count(f.Epoch), "node "+f.Node.String(), f.At.Local().Format(time.DateTime), took, term.Safe(f.Cause))
	}
	if err := list.Write(a.stdout, style); err != nil {
		return err
	}
	last := all.Failovers[len(all.Failovers)-1]
	if len(last.Steps) == 0 {
		_, err := fmt.Fprintf(a.stdout, "\nepoch %d: only the journal of node %s had the steps\n", last.Epoch, last.Node)
		return err
	}
	fmt.Fprintln(a.stdout)
	steps := term.NewTable("AT", "STEP", "", "", "").Right(0, 1)
	for _, r := range last.Steps {
		bar := strings.Repeat("▇", int(r.StepMS/max(last.TotalMS, 1)*barWidth+0.5))
		steps.Row(fmt.Sprintf("%.1f ms", r.SinceMS), fmt.Sprintf("%.1f ms", r.StepMS), term.Safe(r.Event), style.Dim(bar),
			style.Dim(term.Safe(r.Detail)))
	}
	if err := steps.Write(a.stdout, style); err != nil {
		return err
	}
	since := "since the last contact with the old primary"
	if last.First {
		since = "for the first start of the cluster; there has been no failover"
	}
	_, err = fmt.Fprintf(a.stdout, "\nepoch %d: %.1f ms %s\n", last.Epoch, last.TotalMS, since)
	return err
}

// event prints one event.
func (a *app) event(in *input, e api.Event) error {
	if in.json {
		return json.NewEncoder(a.stdout).Encode(e)
	}
	style := a.style()
	name := fmt.Sprintf("%-20s", term.Safe(e.Event))
	switch e.Event {
	case "PromotionComplete", "ElectionWon":
		name = style.Green(name)
	case "PrimaryLost", "PromotionFailed", "NoEligiblePrimary":
		name = style.Red(name)
	}
	step := ""
	if e.StepMS >= 0.5 {
		step = fmt.Sprintf("+%.0fms", e.StepMS)
	}
	var about []string
	if e.Node != protocol.NoNode {
		about = append(about, "node "+e.Node.String())
	}
	if e.Epoch > 0 {
		about = append(about, fmt.Sprintf("epoch %d", e.Epoch))
	}
	if e.By != "" {
		about = append(about, term.Safe(e.By))
	}
	if e.Detail != "" {
		about = append(about, term.Safe(e.Detail))
	}
	line := fmt.Sprintf("%s  %7s  %s  %s", style.Dim(e.At.Local().Format("15:04:05.000")), step, name,
		strings.Join(about, ", "))
	_, err := fmt.Fprintln(a.stdout, strings.TrimRight(line, " "))
	return err
}
