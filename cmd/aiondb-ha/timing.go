package main

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

func runTiming(a *app, in *input) error {
	return requestLine(a, in, func(c *api.Client) (api.ClusterTiming, error) { return c.Timing(a.ctx) }, describeTiming)
}

func setupTimingSet(fs *pflag.FlagSet) runner {
	reason := fs.String("reason", "", "reason as `TEXT`, for the records")
	return func(a *app, in *input) error {
		wanted, err := parseTiming(in.args[0])
		if err != nil {
			return err
		}
		return change(a, in, func(c *api.Client) (api.ClusterTiming, error) {
			a.askAndNoteSessions(c, "a change of the timing")
			return c.SetTiming(a.ctx, wanted, *reason)
		}, always[api.ClusterTiming](pinning(wanted)), describeTiming)
	}
}

func pinning(t api.Timing) string {
	return "pin the health check timeout at " + millis(t.HealthCheckTimeoutMS)
}

func describeTiming(t api.ClusterTiming) string {
	text := fmt.Sprintf("health check timeout %s, election timeout %s, health check interval %s",
		millis(t.HealthCheckTimeoutMS), millis(t.ElectionTimeoutMS), millis(t.HealthCheckIntervalMS))
	if t.Set == nil {
		return text + " (from the settings of this node)"
	}
	switch {
	case t.PrimaryTimeoutMS != 0:
		text += fmt.Sprintf("; the primary keeps %s until its epoch ends", millis(t.PrimaryTimeoutMS))
	case !t.Adopted && t.Automatic:
		text += ", being adopted"
	case !t.Adopted:
		text += ", not adopted by this node yet"
	}
	if t.Automatic {
		return text + " (chosen by the cluster " + since(*t.Set) + ")"
	}
	return text + " (pinned " + since(*t.Set) + ")"
}

// parseTiming reads a profile or a health check timeout.
func parseTiming(text string) (wanted api.Timing, _ error) {
	interval, timeout, election, known := ha.Profile(strings.ToLower(text)).Times()
	if !known {
		var err error
		if timeout, err = textinput.Duration(text, ""); err != nil || timeout <= 0 {
			return wanted, misused("%q is neither a profile %q nor a duration such as 500ms", text, ha.Profiles())
		}
	}
	wanted = api.Timing{HealthCheckTimeoutMS: timeout.Milliseconds(), HealthCheckIntervalMS: interval.Milliseconds(),
		ElectionTimeoutMS: election.Milliseconds()}
	return wanted, nil
}

func setupTimingReset(fs *pflag.FlagSet) runner {
	reason := fs.String("reason", "`aiondb-ha timing reset`", "reason as `TEXT`, for the records")
	return func(a *app, in *input) error {
		wanted, err := parseTiming(append(in.args, string(ha.ProfileCalm))[0])
		if err != nil {
			return err
		}
		call := func(c *api.Client) (api.TimingReset, error) { return c.ResetTiming(a.ctx, wanted, *reason) }
		return change(a, in, call, always[api.TimingReset](pinning(wanted)), a.describeReset)
	}
}

func (a *app) describeReset(reset api.TimingReset) string {
	if reset.Gradual {
		return fmt.Sprintf("there is a primary, so the nodes adopt the health check timeout %s one after the other",
			millis(reset.HealthCheckTimeoutMS))
	}
	if len(reset.Missed) > 0 {
		fmt.Fprintf(a.stderr, "these nodes have not confirmed it, and follow when there is a primary: %s\n",
			protocol.ListNodes(reset.Missed))
	}
	return fmt.Sprintf("the health check timeout is %s now: see `aiondb-ha status` for the next primary",
		millis(reset.HealthCheckTimeoutMS))
}

func setupTimingAuto(fs *pflag.FlagSet) runner {
	reason := fs.String("reason", "", "reason as `TEXT`, for the records")
	return func(a *app, in *input) error {
		call := func(c *api.Client) (api.TimingReset, error) { return c.AutoTiming(a.ctx, *reason) }
		return change(a, in, call, func(first api.TimingReset) string {
			return "let the cluster choose its timeouts, beginning with " + millis(first.HealthCheckTimeoutMS)
		}, func(first api.TimingReset) string {
			return "the cluster chooses its timeouts from now on; " + a.describeReset(first)
		})
	}
}
