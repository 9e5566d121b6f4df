package fsm

import (
	"encoding/json"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// timingKey holds the Timing of the cluster as JSON. The revision of the key is its version.
const timingKey = ReservedPrefix + "timing"

// Timing holds the durations that all nodes of the cluster use. No safety rule depends on
// them: the length of a lease is committed with each promotion (protocol.Fork).
type Timing struct {
	CheckInterval   time.Duration `json:"check_interval"` // in ns, as the others
	CheckTimeout    time.Duration `json:"check_timeout"`
	ElectionTimeout time.Duration `json:"election_timeout"`
	// Automatic means that the cluster chooses the timeout. Otherwise it is pinned, as in versions without this field.
	Automatic bool `json:"automatic,omitempty"`
	// Gentle means that nobody has asked for this change, so the primary does not hand over for it without need.
	Gentle bool `json:"gentle,omitempty"`
	// Ordered is the revision of the last timing that somebody has asked for, if this one is gentle or a recovery has
	// repeated it.
	Ordered uint64 `json:"ordered,omitempty"`
	Mark
}

// Timing returns the timing of the cluster and the index of the entry that has set it. The
// index is 0 if there is none yet. Then every node uses its own settings.
func (s *State) Timing() (t Timing, revision uint64) {
	v, _ := s.kv.get(timingKey)
	if decoded := s.decoded().timing; decoded != nil {
		return *decoded, v.revision
	}
	return Timing{}, 0
}

func (s *State) decodeTiming() *Timing {
	var t Timing
	if v, there := s.kv.get(timingKey); !there || json.Unmarshal(v.data, &t) != nil {
		return nil
	}
	return &t
}

// TimingCommand returns the command that sets the timing of the cluster.
func TimingCommand(t Timing) (command.KvWrite, error) { return ruleCommand(timingKey, t, t.Reason) }
