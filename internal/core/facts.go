package core

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The reserved keys of package custody's facts. Their values are JSON.
const (
	custodyPrefix = fsm.ReservedPrefix + "custody/"
	clusterKey    = custodyPrefix + "cluster"  // the identity of the cluster
	recoveryKey   = custodyPrefix + "recovery" // the last custody.Recovery
	// databasePrefix is followed by an epoch. A candidate commits its custody.Database before its fork, so an entry
	// counts only if that fork exists.
	databasePrefix = custodyPrefix + "database/"
	discardPrefix  = custodyPrefix + "discard/" // followed by a node; a discardOrder

	// custodyGate is the name under which nodes announce that they respect these keys; see command.Later.
	custodyGate = "Custody"
)

func numberedKey[N ~uint64](prefix string, number N) string {
	return fmt.Sprintf("%s%020d", prefix, uint64(number))
}

// readFact returns the value of a key, and false if it has none.
func readFact[T any](s *fsm.State, key string) (value T, there bool) {
	entry, there := s.KVGet([]byte(key))
	there = there && json.Unmarshal(entry.Value, &value) == nil
	return value, there
}

// factCommand returns the command that stores a value.
func factCommand(key string, value any) (command.KvWrite, error) {
	text, err := json.Marshal(value)
	return command.KvWrite{Key: []byte(key), Value: text}, err
}

// committedFacts returns what a state has about the epochs below a given one.
func committedFacts(s *fsm.State, below protocol.Epoch, now time.Time) custody.Facts {
	recovery, _ := readFact[custody.Recovery](s, recoveryKey)
	f := custody.Facts{History: s.History(), Established: s.Established(), Recovered: recovery.Epoch,
		RecoveredFrom: recovery.From, RecoveredEarlier: recovery.Earlier}
	for len(f.History) > 0 && f.LastEpoch() >= below {
		f.History = f.History[:len(f.History)-1]
	}
	var since protocol.Epoch
	for _, entry := range s.KVList([]byte(databasePrefix), fsm.MaxKVList) {
		var stored storedDatabase
		if json.Unmarshal(entry.Value, &stored) == nil &&
			slices.ContainsFunc(f.History, func(fork protocol.Fork) bool { return fork.Epoch == stored.Epoch }) {
			f.Database, since = &stored.Database, stored.Epoch
		}
	}
	f = upgraded(f, since, lastUpgrade(s))
	if p := permitInForce(s, f.LastEpoch(), now); p != nil && !p.Lossless {
		f.Permit = &custody.Permit{Node: p.NodeID, Position: p.Position}
	}
	return f
}

// storedDatabase is the value of a key under databasePrefix.
type storedDatabase struct {
	custody.Database
	Epoch protocol.Epoch `json:"epoch"`
}

// lastFork returns the last promotion, zero if there was none.
func lastFork(s *fsm.State) protocol.Fork {
	if history := s.History(); len(history) > 0 {
		return history[len(history)-1]
	}
	return protocol.Fork{}
}
