package core

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestDiskTimer(t *testing.T) {
	d := &Disk{}
	if d.P99() != 0 {
		t.Error("a percentile was returned before any measurement")
	}
	for i := range diskSamples {
		d.samples = append(d.samples, time.Duration(i)*time.Microsecond)
	}
	if got, want := d.P99(), diskSamples*99/100*time.Microsecond; got != want {
		t.Errorf("p99 is %v, want %v", got, want)
	}
	for range diskSamples { // the old ones are forgotten
		d.note(time.Now().Add(-time.Second))
	}
	if got := d.P99(); got < time.Second || len(d.samples) != diskSamples {
		t.Errorf("p99 is %v of %d", got, len(d.samples))
	}
	for _, test := range []struct {
		p99, timeout time.Duration
		slow         bool
	}{
		{50 * time.Millisecond, 250 * time.Millisecond, false},
		{51 * time.Millisecond, 250 * time.Millisecond, true},
		{0, time.Millisecond, false},
	} {
		if got := tooSlow(test.p99, test.timeout, 0); (got != "") != test.slow {
			t.Errorf("%v and %v: %q", test.p99, test.timeout, got)
		}
	}
}

func TestSilenceWarning(t *testing.T) {
	if got := tooSilent(125*time.Millisecond, 250*time.Millisecond, time.Second); got != "" {
		t.Error(got)
	}
	if got := tooSilent(126*time.Millisecond, 250*time.Millisecond, 0); !strings.Contains(got, "timing set 550ms") {
		t.Error(got)
	}
}

// Settings with which Raft v1.8.0 misbehaves: see the table in docs/raft.md.
func TestRaftConfigAvoidsKnownHazards(t *testing.T) {
	for _, s := range []Settings{
		{CheckInterval: 50 * time.Millisecond, CheckTimeout: 250 * time.Millisecond, ElectionTimeout: 600 * time.Millisecond},
		{CheckInterval: 10 * time.Millisecond, CheckTimeout: 40 * time.Millisecond, ElectionTimeout: 120 * time.Millisecond},
	} {
		conf := raftConfig(1, TimingFor(s), hclog.NewNullLogger())
		if conf.RestoreCommittedLogs {
			t.Error("commits are restored from the store: a node without a snapshot stays a follower forever")
		}
		if conf.PreVoteDisabled {
			t.Error("pre-votes are off: a node that comes back deposes a healthy leader")
		}
		if conf.HeartbeatTimeout != s.CheckTimeout || conf.LeaderLeaseTimeout > conf.HeartbeatTimeout ||
			conf.ElectionTimeout < conf.HeartbeatTimeout {
			t.Errorf("%+v: %+v", s, conf)
		}
		if err := raft.ValidateConfig(conf); err != nil {
			t.Errorf("%+v: %v", s, err)
		}
	}
}
