package protocol

// Tag is the type of a message on the wire.
type Tag uint8

// Tags 0x10 to 0x17 are AionDB's; 0x20 and above are ours.
const (
	TagHeartbeat             Tag = 0x10
	TagHeartbeatAck          Tag = 0x11
	TagVoteRequest           Tag = 0x12
	TagVoteResponse          Tag = 0x13
	TagPromoteNotify         Tag = 0x14
	TagDemoteRequest         Tag = 0x15
	TagAppendEntries         Tag = 0x16
	TagAppendEntriesResponse Tag = 0x17

	TagBallotRequest  Tag = 0x20
	TagBallotAnswer   Tag = 0x21
	TagForwardRequest Tag = 0x22
	TagForwardReply   Tag = 0x23
	TagAck            Tag = 0x24
)

// Message is one of the message types below, as a value. Copies share the payload.
type Message interface {
	// Tag returns the type of the message on the wire.
	Tag() Tag
}

// DirectedMessage is a message and its recipient.
type DirectedMessage struct {
	To      NodeID
	Message Message
}

// Heartbeat reports the state of a node: its role, its epoch and the end of its
// WAL. The answer is a HeartbeatAck.
type Heartbeat struct {
	Epoch       Epoch
	NodeID      NodeID
	WALLSN      LSN
	Role        NodeRole
	TimestampUS uint64 // the sender's wall clock, µs since 1970; informative only
}

// HeartbeatAck answers a Heartbeat with the state of the receiver.
type HeartbeatAck struct {
	Epoch  Epoch
	NodeID NodeID
	WALLSN LSN
}

// VoteRequest is AionDB's election request. It exists for compatibility; our
// elections use BallotRequest, which includes the timeline.
type VoteRequest struct {
	Epoch       Epoch
	CandidateID NodeID
	LastLSN     LSN
}

// VoteResponse answers a VoteRequest.
type VoteResponse struct {
	Epoch    Epoch
	VoterID  NodeID
	Granted  bool
	VoterLSN LSN
}

// PromoteNotify announces the primary of Epoch and the address of its database. The
// answer is an Ack.
type PromoteNotify struct {
	Epoch          Epoch
	NewPrimaryID   NodeID
	NewPrimaryAddr string // at most MaxAddrLen bytes of UTF-8; empty if unknown
}

// DemoteRequest tells TargetID that Epoch has started with another primary. A
// primary of a lower epoch closes its guard and demotes its database. The answer is
// an Ack.
type DemoteRequest struct {
	Epoch    Epoch
	TargetID NodeID
}

// AppendEntries carries AionDB's own Raft request as opaque JSON. It exists for
// compatibility; our Raft traffic has its own protocol.
type AppendEntries struct {
	Payload []byte // at most MaxRaftPayload bytes
}

// AppendEntriesResponse answers AppendEntries, also as opaque JSON.
type AppendEntriesResponse struct {
	Payload []byte // at most MaxRaftPayload bytes
}

// BallotRequest starts the ballot of an epoch. The Raft leader of term Epoch asks a
// voter to promise itself to that epoch and to report its position.
//
//	0x20 | epoch u64 | candidate_id u64 | timeline u64 | lsn u64
type BallotRequest struct {
	Epoch       Epoch
	CandidateID NodeID
	Position    Position // the candidate's own
}

// BallotRefusal is the reason why a voter did not grant a ballot.
type BallotRefusal uint8

// The reasons, with their values on the wire.
const (
	BallotGranted     BallotRefusal = 0 // the ballot is granted
	BallotStaleEpoch  BallotRefusal = 1 // the voter has promised a higher epoch, or this epoch to another node
	BallotBetter      BallotRefusal = 2 // the voter's own position is higher
	BallotUnavailable BallotRefusal = 3 // the voter could not save its promise or read its position; its guard is closed
)

// AgeInfinite is the AgeUS of a voter that knows that the guard of the previous
// leader is closed for good.
const AgeInfinite uint64 = 1<<64 - 1

// BallotAnswer answers a BallotRequest.
//
//	0x21 | epoch u64 | voter_id u64 | refusal u8 | floor u64 | timeline u64 | lsn u64 | age_us u64
//
// If Refusal is BallotGranted or BallotBetter, the voter has saved its promise and
// then read Position. For the other refusals Position is undefined.
type BallotAnswer struct {
	Epoch    Epoch
	VoterID  NodeID
	Refusal  BallotRefusal
	Floor    Epoch    // the highest epoch that the voter has promised
	Position Position // the voter's own
	AgeUS    uint64   // µs since the voter last accepted an AppendEntries of an earlier leader, or AgeInfinite
}

// Granted reports whether the voter granted the ballot.
func (a BallotAnswer) Granted() bool { return a.Refusal == BallotGranted }

// ForwardKind is the operation that a ForwardRequest asks the Raft leader for.
type ForwardKind uint8

// The kinds and their payloads.
const (
	ForwardPropose    ForwardKind = 1 // payload: the canonical command; the reply's payload: the result as JSON
	ForwardReadIndex  ForwardKind = 2 // no payload; the reply's payload: the commit index, u64 LE
	ForwardSwitchover ForwardKind = 3 // payload: the target's node ID, u64 LE, 0 for the best replica
	// payload: the required revision, u64 LE, and a canonical KvWrite; reply as for ForwardPropose
	ForwardProposeIf ForwardKind = 4
	// no payload; every node answers; the reply's payload: the node's identity, as JSON
	ForwardIntroduce ForwardKind = 5
	// payload: the revision of the cluster's timing, u64 LE, which the receiver adopts; from a primary to any node
	ForwardAdoptTiming ForwardKind = 6
	// no payload; every node answers; the reply's payload: the failovers in the node's journal, as JSON
	ForwardFailovers ForwardKind = 7
	// no payload; every member answers; the reply's payload: its round trips and its timing's revision, as JSON
	ForwardSurveyTiming ForwardKind = 9
	// payload: a timing, as JSON, which the receiver uses without a commit; to any member
	ForwardResetTiming ForwardKind = 10
	// payload: a canonical KvBatch, whose writes the leader commits one by one
	ForwardWrites ForwardKind = 11
	// payload: a step of a recovery, as JSON; to any member; the reply's payload: its outcome, as JSON
	ForwardRecover ForwardKind = 12
)

// ForwardRequest asks the Raft leader to do something for a client of the sender.
// The answer is a ForwardReply. The receiver never forwards it again.
//
//	0x22 | kind u8 | timeout_us u64 | payload (the rest)
type ForwardRequest struct {
	Kind      ForwardKind
	TimeoutUS uint64 // how long the sender waits, µs
	Payload   []byte
}

// ForwardStatus is the outcome of a ForwardRequest.
type ForwardStatus uint8

// The outcomes and their payloads.
const (
	ForwardOK        ForwardStatus = 0
	ForwardNotLeader ForwardStatus = 1 // nothing was done; try the leader
	ForwardNoQuorum  ForwardStatus = 2 // nothing is known to have been done
	ForwardUnknown   ForwardStatus = 3 // it may have happened or may still happen
	ForwardRefused   ForwardStatus = 4 // it is not allowed; payload: the reason as UTF-8
	ForwardDiffers   ForwardStatus = 5 // nothing was done, the key has another revision; payload: that revision, u64 LE
)

// ForwardReply answers a ForwardRequest.
//
//	0x23 | status u8 | payload (the rest)
type ForwardReply struct {
	Status  ForwardStatus
	Payload []byte
}

// Ack acknowledges a message that needs no other answer.
//
//	0x24 | epoch u64 | node_id u64
type Ack struct {
	Epoch  Epoch // the sender's floor
	NodeID NodeID
}

// Tag returns the type of the message on the wire.
func (Heartbeat) Tag() Tag             { return TagHeartbeat }
func (HeartbeatAck) Tag() Tag          { return TagHeartbeatAck }
func (VoteRequest) Tag() Tag           { return TagVoteRequest }
func (VoteResponse) Tag() Tag          { return TagVoteResponse }
func (PromoteNotify) Tag() Tag         { return TagPromoteNotify }
func (DemoteRequest) Tag() Tag         { return TagDemoteRequest }
func (AppendEntries) Tag() Tag         { return TagAppendEntries }
func (AppendEntriesResponse) Tag() Tag { return TagAppendEntriesResponse }
func (BallotRequest) Tag() Tag         { return TagBallotRequest }
func (BallotAnswer) Tag() Tag          { return TagBallotAnswer }
func (ForwardRequest) Tag() Tag        { return TagForwardRequest }
func (ForwardReply) Tag() Tag          { return TagForwardReply }
func (Ack) Tag() Tag                   { return TagAck }

// Speaker returns the node that a message claims to come from; false if it claims
// none. If that is not the node that sent it, the message must be rejected.
func Speaker(m Message) (id NodeID, ok bool) {
	switch m := m.(type) {
	case Heartbeat:
		return m.NodeID, true
	case HeartbeatAck:
		return m.NodeID, true
	case VoteRequest:
		return m.CandidateID, true
	case VoteResponse:
		return m.VoterID, true
	case BallotRequest:
		return m.CandidateID, true
	case BallotAnswer:
		return m.VoterID, true
	case Ack:
		return m.NodeID, true
	}
	return NoNode, false
}
