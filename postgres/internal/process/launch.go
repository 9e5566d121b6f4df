package process

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// LimitsFile has, for each limit, the highest value that this node's configuration has had while the
// cluster used as much. It tells a limit that was lowered here from one that was raised elsewhere.
const LimitsFile = "limits"

// Limits has the settings that must be as high on a replica as on its primary, with their names in the output of
// pg_controldata.
var Limits = map[string]string{
	"max_connections": "max_connections setting", "max_worker_processes": "max_worker_processes setting",
	"max_wal_senders": "max_wal_senders setting", "max_prepared_transactions": "max_prepared_xacts setting",
	"max_locks_per_transaction": "max_locks_per_xact setting",
}

// Launch describes one start of the server.
type Launch struct {
	Quorum     protocol.WriteQuorum
	Primary    bool             // it continues its own timeline
	Lowering   bool             // it is about to be promoted, and uses limits that were lowered
	KeepsSlots bool             // it is about to be promoted, and has just run as a replica
	KeepsWAL   bool             // its slots keep WAL for replicas without a vote
	Undelayed  bool             // it ignores recovery_min_apply_delay
	Unwanted   []protocol.Epoch // timelines without records, whose files a replica removes first
	CatchUp    *CatchUp         // not nil: the data is a restored backup
	HoldUpTo   protocol.LSN     // the start holds the logical slots that are not beyond this; 0: none

	// Filled in by the start:
	Programs   Programs
	Names      stream.Names      // of the senders that it counts
	Values     map[string]string // of the cluster, in its files
	Configured map[string]string
	Limits     map[string]int // in effect
	Lowerable  bool           // some are higher than the operator wants
}

// ChooseLimits raises the limits of a replica to those of its last primary. With less, PostgreSQL stops
// the replay and refuses a promotion, unless hot_standby is off.
func (l *Launch) ChooseLimits(ctx context.Context, home *Home) error {
	fields, err := home.Control(ctx, home.Data())
	if err != nil {
		return err
	}
	had := map[string]int{}
	if err := home.Load(LimitsFile, &had); err != nil {
		return err
	}
	l.Limits = map[string]int{}
	for name, field := range Limits {
		wanted, needed := Number(l.Configured[name]), Number(fields[field])
		lowered := wanted < needed && wanted < had[name]
		l.Limits[name] = max(wanted, needed)
		switch {
		case !lowered:
			had[name] = wanted
		case l.Lowering || l.Primary:
			l.Limits[name] = wanted
		default:
			l.Lowerable = true
		}
	}
	return home.Save(LimitsFile, had)
}

// Limited reports whether the replay has met a primary with higher limits than the server has.
func (l Launch) Limited(ctx context.Context, home *Home) bool {
	fields, _ := home.Control(ctx, home.Data()) // after an error, the next look decides
	for name, field := range Limits {
		if Number(fields[field]) > l.Limits[name] {
			return true
		}
	}
	return false
}

// Counts reports whether a server was started with a write quorum. That is on the command line, where no
// client and no configuration file can change it, so a new one takes a restart.
func (l Launch) Counts(q protocol.WriteQuorum) bool {
	return l.Names.Synchronous(l.Quorum) == l.Names.Synchronous(q)
}

// Raised returns the names of the limits that are higher than in the configuration.
func (l Launch) Raised() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.Limits)), func(name string) bool {
		return l.Limits[name] <= Number(l.Configured[name])
	})
}

// SyncsSlots reports whether PostgreSQL copies the logical slots of the primary, which needs a physical one.
func (l Launch) SyncsSlots() bool { return l.Configured["sync_replication_slots"] == "on" }

// Gated reports whether synchronized_standby_slots names stream.GateSlot. Before 17.7 and 18.1, parallel queries fail
// while a slot in that setting is missing.
func (l Launch) Gated() bool {
	in := l.Programs
	return in.Major > 18 || in.Major == 18 && in.Minor >= 1 || in.Major == 17 && in.Minor >= 7
}

// CatchUp is how a server with a restored backup starts. It holds for one primary.
type CatchUp struct {
	Epoch protocol.Epoch
	// Until is how far the primary had flushed. That includes every write for which this node has ever counted.
	Until protocol.LSN
	// Command is the restore_command, limited to the cluster's history. "": there is no archive.
	Command string
}

// ArchiveMode returns "off", "on" or "always".
func (l Launch) ArchiveMode() string { return cmp.Or(l.Configured["archive_mode"], "off") }
