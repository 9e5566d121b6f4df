package failover

import (
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// These types have moved.
//
// Deprecated: Use the same names in package machine.
type (
	Acknowledging     = machine.Acknowledging
	AcquireToken      = machine.AcquireToken
	Action            = machine.Action
	BallotAnswered    = machine.BallotAnswered
	BallotUnanswered  = machine.BallotUnanswered
	Campaign          = machine.Campaign
	CloseGuard        = machine.CloseGuard
	CommitFork        = machine.CommitFork
	CommitNoop        = machine.CommitNoop
	DatabasePromoted  = machine.DatabasePromoted
	Demote            = machine.Demote
	EpochBegun        = machine.EpochBegun
	EpochSeen         = machine.EpochSeen
	Event             = machine.Event
	Failed            = machine.Failed
	ForkCommitted     = machine.ForkCommitted
	HandOver          = machine.HandOver
	Input             = machine.Input
	LeadershipChanged = machine.LeadershipChanged
	LeadershipOffered = machine.LeadershipOffered
	NewTerm           = machine.NewTerm
	OfferLeadership   = machine.OfferLeadership
	Orchestrator      = machine.Orchestrator
	Output            = machine.Output
	Permit            = machine.Permit
	Prepare           = machine.Prepare
	Prepared          = machine.Prepared
	PrimaryHealth     = machine.PrimaryHealth
	PrimaryKnown      = machine.PrimaryKnown
	Promote           = machine.Promote
	Rules             = machine.Rules
	RulesChanged      = machine.RulesChanged
	Send              = machine.Send
	SendBallots       = machine.SendBallots
	State             = machine.State
	Tick              = machine.Tick
	Timing            = machine.Timing
	TokenAcquired     = machine.TokenAcquired
)

// These constants have moved.
//
// Deprecated: Use the same names in package machine.
const (
	Idle                   = machine.Idle
	MonitoringPrimary      = machine.MonitoringPrimary
	ElectionInProgress     = machine.ElectionInProgress
	PromotionPending       = machine.PromotionPending
	Promoted               = machine.Promoted
	DefaultBackoffMax      = machine.DefaultBackoffMax
	DefaultBackoffMin      = machine.DefaultBackoffMin
	DefaultBallotTimeout   = machine.DefaultBallotTimeout
	DefaultCoolDown        = machine.DefaultCoolDown
	DefaultGrace           = machine.DefaultGrace
	DefaultStepDownTimeout = machine.DefaultStepDownTimeout
)

// Leadership is an earlier name.
//
// Deprecated: Use [machine.LeadershipChanged].
type Leadership = machine.LeadershipChanged

// Received is an earlier name.
//
// Deprecated: Use [machine.MessageReceived].
type Received = machine.MessageReceived

// Retire is an earlier name.
//
// Deprecated: Use [machine.ShuttingDown].
type Retire = machine.ShuttingDown

// StoreHangs is an earlier name.
//
// Deprecated: Use [machine.StorageStalled].
type StoreHangs = machine.StorageStalled

// DefaultDeferMemory is an earlier name.
//
// Deprecated: Use [machine.DefaultPassOver].
const DefaultDeferMemory = machine.DefaultPassOver

// DefaultRaftTimeout was the time that a commit could take.
//
// Deprecated: The limit is Timeouts.Commit, by default DefaultCommitTimeout.
const DefaultRaftTimeout = pace.PatienceShort

// JournalSize is the number of records that a node keeps.
//
// Deprecated: A gap in Record.Seq shows that records were dropped.
const JournalSize = journalSize

// NewOrchestrator is an earlier name.
//
// Deprecated: Use [machine.New].
func NewOrchestrator(local protocol.NodeID, floor protocol.Epoch, timing machine.Timing) *machine.Orchestrator {
	return machine.New(local, floor, timing)
}

// ForkApplied is an earlier name.
//
// Deprecated: Use [Driver.ClusterChanged].
func (d *Driver) ForkApplied(protocol.Fork) { d.ClusterChanged() }
