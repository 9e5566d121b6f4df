package core

import (
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/readers"
	"github.com/aiondb/aiondb-ha/internal/core/remains"
	"github.com/aiondb/aiondb-ha/internal/core/route"
)

// Only this package imports its rooms. These are the types of the rooms that its callers pass or receive.
type (
	Identity  = directory.Identity
	Memo      = ledger.Memo
	DiskUse   = disk.Use
	Fitness   = peers.Fitness
	Readiness = peers.Readiness
	Readers   = readers.Readers
	ReadState = readers.State
	Remains   = remains.Remains
	Survey    = remains.Survey
)

// Bounds of a request to the Raft leader.
const (
	DefaultRequestTimeout = route.DefaultRequestTimeout
	MaxRequestTimeout     = route.MaxRequestTimeout
)

// NewIdentity returns the identity of a new state directory.
func NewIdentity() Identity { return directory.NewIdentity() }

// NewReaders returns the readers of a database. A drain of 0 means failover.DefaultDrainTimeout.
func NewReaders(db failover.Database, drain time.Duration) *Readers { return readers.New(db, drain) }
