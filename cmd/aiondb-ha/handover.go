package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
)

const (
	// handoverPoll is the time between two looks at the progress of a handover. A quick one shows none.
	handoverPoll = 500 * time.Millisecond
	// handoverReminder is the time after which a step that goes on is shown again.
	handoverReminder = 5 * time.Second

	// endsSessions is part of the help of each command that can do so.
	endsSessions = "\n\nThis ends the sessions of the primary's database. Open transactions get time to end first,\n" +
		"3 s by default. Direct clients have to connect again."
)

// noteSessions says that something ends the sessions of the primary, if the database of the cluster has sessions.
func (a *app) noteSessions(s api.Status, what string) {
	if s.Database != "" {
		fmt.Fprintf(a.stderr, "%s ends the sessions of the primary after a drain: direct clients have to connect again\n",
			what)
	}
}

// askAndNoteSessions is noteSessions for a command that has not read the status.
func (a *app) askAndNoteSessions(c *api.Client, what string) {
	if s, err := c.Status(a.ctx); err == nil { // otherwise the command reports the cause
		a.noteSessions(s, what)
	}
}

// showHandover prints the steps of a handover until stop is called.
func (a *app) showHandover(c *api.Client) (stop func()) {
	ctx, cancel := context.WithCancel(a.ctx)
	var shower sync.WaitGroup
	shower.Go(func() {
		began, shown, shownAt := time.Now(), "", time.Time{}
		for {
			select {
			case <-time.After(handoverPoll):
			case <-ctx.Done():
				return
			}
			if step := handoverStep(ctx, c); step != "" && (step != shown || time.Since(shownAt) >= handoverReminder) {
				shown, shownAt = step, time.Now()
				fmt.Fprintf(a.stderr, "%s (%v)\n", term.Safe(step), time.Since(began).Round(handoverPoll))
			}
		}
	})
	return func() { cancel(); shower.Wait() }
}

// handoverStep returns the step that the primary has last reported, "" if there is none or the node does not answer.
func handoverStep(ctx context.Context, c *api.Client) string {
	nodes, _ := c.Nodes(ctx)
	for _, n := range nodes {
		if n.Primary && n.Condition != nil {
			return n.Condition.Handover
		}
	}
	return ""
}
