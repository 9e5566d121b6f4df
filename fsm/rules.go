package fsm

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The keys of the rules for failover. A rule is in force if its key exists.
// The value, a Mark as JSON, records who set it, when and why.
const (
	rulesPrefix       = ReservedPrefix + "rules/"
	pauseKey          = rulesPrefix + "pause"
	permitKey         = rulesPrefix + "permit"
	maintenancePrefix = rulesPrefix + "maintenance/" // followed by the node's ID in 20 digits
	witnessPrefix     = rulesPrefix + "witness/"     // likewise
	writeSetKey       = rulesPrefix + "write-set"
)

// MaxReasonLen bounds the reason of a rule, in bytes.
const MaxReasonLen = 1 << 10

// Mark records who set a rule, when and why. It informs people; no decision depends on
// it.
type Mark struct {
	At     time.Time       `json:"at"`               // by the clock of Node
	Node   protocol.NodeID `json:"node"`             // that received the request
	By     string          `json:"by,omitempty"`     // the name of the API token
	Reason string          `json:"reason,omitempty"` // at most MaxReasonLen bytes
}

// NodeMark is a rule about one node.
type NodeMark struct {
	NodeID protocol.NodeID `json:"node_id"`
	Mark
}

// Permit allows one node to become primary in spite of a rule; see machine.Permit.
type Permit struct {
	NodeID protocol.NodeID `json:"node_id"`
	After  protocol.Epoch  `json:"after"`
	// Position is that of the node when the permit was given. Only writes after it may be lost.
	Position protocol.Position `json:"position,omitzero"`
	// Expires is when the permit lapses, by the clock of each node. Zero: only the next promotion ends it.
	Expires time.Time `json:"expires,omitzero"`
	// Lossless means that the permit lifts a pause, and accepts no loss.
	Lossless bool `json:"lossless,omitempty"`
	Mark
}

// WriteSet replaces the write quorum while too few voters with data answer; see machine.WriteSet.
// A primary sets it.
type WriteSet struct {
	Nodes    []protocol.NodeID `json:"nodes"`
	Complete []protocol.NodeID `json:"complete"`
	Mark
}

// Rules are the rules for failover.
type Rules struct {
	Pause       *Mark      `json:"pause"`       // nil: failover is not paused
	Maintenance []NodeMark `json:"maintenance"` // ascending by node
	Witnesses   []NodeMark `json:"witnesses"`   // ascending by node
	Permit      *Permit    `json:"permit"`      // the latest, used or not; nil: there was none
	WriteSet    *WriteSet  `json:"write_set"`   // nil: the usual write quorum counts
}

// Rules returns the rules in force.
func (s *State) Rules() Rules {
	r := s.decoded().rules
	r.Maintenance, r.Witnesses = slices.Clone(r.Maintenance), slices.Clone(r.Witnesses)
	r.Pause, r.Permit, r.WriteSet = copyOf(r.Pause), copyOf(r.Permit), copyOf(r.WriteSet)
	if set := r.WriteSet; set != nil {
		set.Nodes, set.Complete = slices.Clone(set.Nodes), slices.Clone(set.Complete)
	}
	return r
}

func (s *State) decodeRules() Rules {
	r := Rules{Maintenance: []NodeMark{}, Witnesses: []NodeMark{}} // [] in JSON, not null
	for _, e := range s.KVList([]byte(rulesPrefix), MaxKVList) {
		var mark Mark
		_ = json.Unmarshal(e.Value, &mark) // an unreadable mark does not lift the rule
		key := string(e.Key)
		switch {
		case key == pauseKey:
			r.Pause = &mark
		case key == permitKey:
			var permit Permit
			if json.Unmarshal(e.Value, &permit) == nil {
				r.Permit = &permit
			}
		case key == writeSetKey:
			var set WriteSet
			if json.Unmarshal(e.Value, &set) == nil {
				r.WriteSet = &set
			}
		case strings.HasPrefix(key, maintenancePrefix):
			r.Maintenance = appendMark(r.Maintenance, key[len(maintenancePrefix):], mark)
		case strings.HasPrefix(key, witnessPrefix):
			r.Witnesses = appendMark(r.Witnesses, key[len(witnessPrefix):], mark)
		}
	}
	return r
}

func appendMark(marks []NodeMark, digits string, mark Mark) []NodeMark {
	id, err := protocol.ParseNodeID(strings.TrimLeft(digits, "0"))
	if err != nil {
		return marks
	}
	return append(marks, NodeMark{NodeID: id, Mark: mark})
}

// PauseCommand returns the command that pauses failover.
func PauseCommand(m Mark) (command.KvWrite, error) { return ruleCommand(pauseKey, m, m.Reason) }

// ResumeCommand returns the command that resumes failover.
func ResumeCommand() command.KvWrite { return command.KvWrite{Key: []byte(pauseKey), Delete: true} }

// MaintenanceCommand returns the command that excludes a node from becoming
// primary.
func MaintenanceCommand(m NodeMark) (command.KvWrite, error) {
	return ruleCommand(nodeKey(maintenancePrefix, m.NodeID), m.Mark, m.Reason)
}

// EndMaintenanceCommand returns the command that ends the maintenance of a node.
func EndMaintenanceCommand(id protocol.NodeID) command.KvWrite {
	return command.KvWrite{Key: []byte(nodeKey(maintenancePrefix, id)), Delete: true}
}

// WitnessCommand returns the command that marks a voter as one without data.
func WitnessCommand(m NodeMark) (command.KvWrite, error) {
	return ruleCommand(nodeKey(witnessPrefix, m.NodeID), m.Mark, m.Reason)
}

// NoWitnessCommand returns the command that marks a voter as one with data.
func NoWitnessCommand(id protocol.NodeID) command.KvWrite {
	return command.KvWrite{Key: []byte(nodeKey(witnessPrefix, id)), Delete: true}
}

// PermitCommand returns the command that permits one node to become primary next.
func PermitCommand(p Permit) (command.KvWrite, error) { return ruleCommand(permitKey, p, p.Reason) }

// WriteSetCommand returns the command that replaces the write quorum.
func WriteSetCommand(set WriteSet) (command.KvWrite, error) {
	return ruleCommand(writeSetKey, set, set.Reason)
}

// NoWriteSetCommand returns the command after which the usual write quorum counts again.
func NoWriteSetCommand() command.KvWrite {
	return command.KvWrite{Key: []byte(writeSetKey), Delete: true}
}

func nodeKey(prefix string, id protocol.NodeID) string { return fmt.Sprintf("%s%020d", prefix, id) }

func ruleCommand(key string, value any, reason string) (command.KvWrite, error) {
	if len(reason) > MaxReasonLen {
		return command.KvWrite{}, fmt.Errorf("the reason has %d bytes, at most %d are possible: shorten it",
			len(reason), MaxReasonLen)
	}
	raw, err := json.Marshal(value)
	if err != nil {
		return command.KvWrite{}, fmt.Errorf("encode %s: %w", key, err)
	}
	return command.KvWrite{Key: []byte(key), Value: raw}, nil
}
