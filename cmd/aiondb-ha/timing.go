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
	return a.timing(in, func(c *api.Client) (api.ClusterTiming, error) { return c.Timing(a.ctx) })
}

func setupTimingSet(fs *pflag.FlagSet) runner {
	reason := fs.String("reason", "", "reason as `TEXT`, for the records")
	return func(a *app, in *input) error {
		wanted, err := parseTiming(in.args[0])
		if err != nil {
			return err
		}
		return a.timing(in, func(c *api.Client) (api.ClusterTiming, error) { return c.SetTiming(a.ctx, wanted, *reason) })
	}
}

// timing prints the timing of the cluster that get returns.
func (a *app) timing(in *input, get func(*api.Client) (api.ClusterTiming, error)) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	t, err := get(c)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(t)
	}
	_, err = fmt.Fprintln(a.stdout, describeTiming(t))
	return err
}

func describeTiming(t api.ClusterTiming) string {
	text := fmt.Sprintf("health check timeout %s, election timeout %s, health check interval %s",
		millis(t.HealthCheckTimeoutMS), millis(t.ElectionTimeoutMS), millis(t.HealthCheckIntervalMS))
	switch {
	case t.Set == nil:
		return text + " (from the settings of this node)"
	case !t.Adopted:
		text += ", not adopted by this node yet"
	}
	return text + " (" + since(*t.Set) + ")"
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
		c, err := a.client(in)
		if err != nil {
			return err
		}
		reset, err := c.ResetTiming(a.ctx, wanted, *reason)
		if err != nil {
			return err
		}
		if in.json {
			return a.object(reset)
		}
		if len(reset.Missed) > 0 {
			fmt.Fprintf(a.stderr, "these nodes have not confirmed it, and follow when there is a primary: %s\n",
				protocol.ListNodes(reset.Missed))
		}
		_, err = fmt.Fprintf(a.stdout, "the health check timeout is %s now: see `aiondb-ha status` for the next primary\n",
			millis(reset.HealthCheckTimeoutMS))
		return err
	}
}
