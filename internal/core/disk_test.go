package core

import (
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
	if slowest, again := d.takeSlowest(), d.takeSlowest(); slowest < time.Second || again != 0 {
		t.Errorf("the slowest write took %v, and then %v", slowest, again)
	}
}

// Settings with which Raft v1.8.0 misbehaves: see the table in docs/design/raft.md.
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
