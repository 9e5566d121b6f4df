package metadata

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The reserved keys of package custody's facts. Their values are JSON.
const (
	custodyPrefix = fsm.ReservedPrefix + "custody/"
	ClusterKey    = custodyPrefix + "cluster"  // the identity of the cluster
	RecoveryKey   = custodyPrefix + "recovery" // the last custody.Recovery
	// databasePrefix is followed by an epoch. A candidate commits its custody.Database before its fork, so an entry
	// counts only if that fork exists.
	databasePrefix = custodyPrefix + "database/"
	DiscardPrefix  = custodyPrefix + "discard/" // followed by a node; a discardOrder

	// CustodyGate is the name under which nodes announce that they respect these keys; see command.Later.
	CustodyGate = "Custody"
)

// NumberedKey returns a key that sorts by its number.
func NumberedKey[N ~uint64](prefix string, number N) string {
	return fmt.Sprintf("%s%020d", prefix, uint64(number))
}

// Read returns the value of a key, and false if it has none.
func Read[T any](s *fsm.State, key string) (value T, there bool) {
	entry, there := s.KVGet([]byte(key))
	there = there && json.Unmarshal(entry.Value, &value) == nil
	return value, there
}

// Command returns the command that stores a value.
func Command(key string, value any) (command.KvWrite, error) {
	text, err := json.Marshal(value)
	return command.KvWrite{Key: []byte(key), Value: text}, err
}

// Facts returns what a state has about the epochs below a given one.
func Facts(s *fsm.State, below protocol.Epoch, now time.Time) custody.Facts {
	recovery, _ := Read[custody.Recovery](s, RecoveryKey)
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
	f = upgraded(f, since, sharedUpgrade(s))
	if p := PermitInForce(s, f.LastEpoch(), now); p != nil && !p.Lossless {
		f.Permit = &custody.Permit{Node: p.NodeID, Position: p.Position}
	}
	return f
}

// storedDatabase is the value of a key under databasePrefix.
type storedDatabase struct {
	custody.Database
	Epoch protocol.Epoch `json:"epoch"`
}

// DatabaseCommand returns the command that stores the identity of the database from an epoch on.
func DatabaseCommand(epoch protocol.Epoch, d custody.Database) (command.KvWrite, error) {
	return Command(NumberedKey(databasePrefix, epoch), storedDatabase{d, epoch})
}

// LastFork returns the last promotion, zero if there was none.
func LastFork(s *fsm.State) protocol.Fork {
	if history := s.History(); len(history) > 0 {
		return history[len(history)-1]
	}
	return protocol.Fork{}
}

// AllEpochs is above every epoch.
const AllEpochs protocol.Epoch = math.MaxUint64

// PermitInForce returns the permit to succeed the primary of epoch last, nil if there is none or it has lapsed.
func PermitInForce(s *fsm.State, last protocol.Epoch, now time.Time) *fsm.Permit {
	p := s.Rules().Permit
	if p == nil || p.After != last || !p.Expires.IsZero() && now.After(p.Expires) {
		return nil
	}
	return p
}

// Anew returns a timing whose commit gets a later revision than the committed one. An equal value would keep that
// revision.
func Anew(t, committed fsm.Timing) fsm.Timing {
	if t.At.Equal(committed.At) {
		t.At = t.At.Add(time.Nanosecond)
	}
	return t
}

// Ordered returns the revision of the last timing that somebody has asked for, up to a committed one.
func Ordered(committed fsm.Timing, revision uint64) uint64 {
	if committed.Gentle || committed.Ordered != 0 {
		return committed.Ordered
	}
	return revision
}

const (
	// UpgradeKey has the last upgrade.Order.
	UpgradeKey = fsm.ReservedPrefix + "upgrade"
	// UpgradeGate is the name under which nodes announce that they respect that key. Only a new order waits for it,
	// because one that is under way must be able to go back while a member is down.
	UpgradeGate = "Upgrade"
)

// LastUpgrade returns the last order of a state, zero if there was none.
func LastUpgrade(s *fsm.State) upgrade.Order {
	o, _ := Read[upgrade.Order](s, UpgradeKey)
	return o
}

// decodedOrder is a value of the UpgradeKey with its meaning.
type decodedOrder struct {
	text  string
	order upgrade.Order
}

var lastDecoded atomic.Pointer[decodedOrder]

// sharedUpgrade is LastUpgrade for a caller that does not change the order. A node asks many times a second, and the
// order is long, so it is decoded only when it has changed.
func sharedUpgrade(s *fsm.State) upgrade.Order {
	entry, there := s.KVGet([]byte(UpgradeKey))
	if !there {
		return upgrade.Order{}
	}
	last := lastDecoded.Load()
	if last == nil || last.text != string(entry.Value) {
		last = &decodedOrder{text: string(entry.Value)}
		_ = json.Unmarshal(entry.Value, &last.order) // as in LastUpgrade
		lastDecoded.Store(last)
	}
	return last.order
}

// upgraded returns the facts with the database that an order has put in the place of the one stored in an epoch.
func upgraded(f custody.Facts, stored protocol.Epoch, o upgrade.Order) custody.Facts {
	if o.Replaces() && f.Database != nil && stored <= o.Epoch && o.Epoch <= f.LastEpoch() {
		f.Database, f.Former = &custody.Database{ID: o.New, Since: f.Database.Since}, o.Old
	}
	return f
}
