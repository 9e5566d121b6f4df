package fsm

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// moveKey holds the latest Move as JSON. Older versions store it, and do not act on it.
const moveKey = ReservedPrefix + "move"

// Move is the latest order that exactly some members vote. The others stay members without a vote. It remains in the
// state when it has been carried out, because it overrules what each earlier MemberChange says about a vote.
type Move struct {
	Voters []protocol.NodeID `json:"voters"` // ascending
	// Since is the revision at which the move was ordered. It is 0 if there was no move, and in a new order.
	Since uint64 `json:"since,omitempty"`
	// Done means that a primary has confirmed the write quorum of these voters.
	Done bool `json:"done,omitempty"`
	Mark

	// Revision is that of the key in which the move is stored. State.Move sets it.
	Revision uint64 `json:"-"`
}

// Pending reports whether the move is ordered, and not carried out yet.
func (m Move) Pending() bool { return m.Since != 0 && !m.Done }

// Move returns the latest move, or the zero value if there was none.
func (s *State) Move() Move {
	m := s.decoded().move
	m.Voters = slices.Clone(m.Voters)
	return m
}

func (s *State) decodeMove() (m Move) {
	v, there := s.kv.get(moveKey)
	if !there || json.Unmarshal(v.data, &m) != nil {
		return Move{}
	}
	m.Since, m.Revision = cmp.Or(m.Since, v.revision), v.revision
	return m
}

// MoveCommand returns the command that stores a move.
func MoveCommand(m Move) (command.KvWrite, error) { return ruleCommand(moveKey, m, m.Reason) }
