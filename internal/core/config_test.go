package core

import (
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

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
