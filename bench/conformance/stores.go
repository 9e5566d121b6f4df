// Package conformance runs the tests of logstore/storetest on the stores of other
// projects, with and without logstore.Checked, and lists the known deviations of
// each. docs/reference/stores.md is generated from these lists.
package conformance

import "github.com/aiondb/aiondb-ha/logstore/storetest"

// Listed is a store with its known deviations.
type Listed struct {
	Name string // as in the headings of docs/reference/stores.md
	Note string // its description in docs/reference/stores.md

	Run        []storetest.Deviation // from storetest.Run, in the order of the checks
	Persistent []storetest.Deviation // from storetest.RunPersistent
	Program    []storetest.Deviation // from storetest.RunProgram

	open storetest.OpenDir

	// CannotReopen is the reason why RunPersistent cannot run; "": it can.
	CannotReopen string
}

// Stores returns all tested stores, in the order of docs/reference/stores.md.
func Stores() []Listed {
	return []Listed{
		{
			Name: "jsonlstore", Note: "Package `jsonlstore`.", open: openJSONL,
		},
		{
			Name: "memory", Note: "`logstore.Memory`, the reference implementation.", open: openMemory,
			CannotReopen: "it is not on disk",
		},
		{
			Name: "raft-boltdb v2.3.1",
			Note: "`github.com/hashicorp/raft-boltdb/v2` without changes. It has no commit index and no `WriteInFlight`.",
			open: openRawBolt, Run: rawBolt(),
			Persistent: forgetful("it has no commit index, and accepts a second vote in a term"),
		},
		{
			Name: "raft-boltdb v2.3.1, checked", Note: "The same, wrapped in `logstore.Checked`.",
			open: openCheckedBolt, Program: refusesGap(), Persistent: forgetful(commitLost),
			Run: []storetest.Deviation{
				{Check: "EmptyKey", Reason: noEmptyKey},
			},
		},
		{
			Name: "boltdb, of this module",
			Note: "`migrate/boltstore`, for the same files, wrapped in `logstore.Checked`: `boltdb:PATH`.",
			open: openBoltstore, Program: refusesGap(), Persistent: forgetful(commitLost),
			Run: []storetest.Deviation{{Check: "EmptyKey", Reason: noEmptyKey}},
		},
		{
			Name: "raft-wal v0.4.2",
			Note: "`github.com/hashicorp/raft-wal` without changes. It has no commit index and no `WriteInFlight`.",
			open: openRawWAL, Program: refusesGap(), Run: rawWAL(),
			Persistent: []storetest.Deviation{
				{Check: "EntryRoundTrip", Reason: absentIsEmpty},
				{Check: "StableRoundTrip", Reason: "numbers are little endian"},
				{Check: "MatchesReference", Reason: "because of the deviations above"},
			},
		},
		{
			Name: "wal, of this module",
			Note: "`migrate/walstore`, for the same files, wrapped in `logstore.Checked`: `wal:PATH`.",
			open: openWalstore, Program: refusesGap(),
			Run: []storetest.Deviation{
				{Check: "NilAndEmptyBytes", Reason: absentIsEmpty},
				{Check: "EmptyKey", Reason: noEmptyKey},
			},
			Persistent: []storetest.Deviation{
				{Check: "EntryRoundTrip", Reason: absentIsEmpty},
				{Check: "MatchesReference", Reason: commitLost},
			},
		},
	}
}

const (
	noEmptyKey    = "Set fails, because bbolt does not support empty keys"
	absentIsEmpty = "nil and empty bytes are not distinguished"
	commitLost    = "the commit index is kept in memory and lost at Close"
)

func forgetful(reason string) []storetest.Deviation {
	return []storetest.Deviation{{Check: "MatchesReference", Reason: reason}}
}

func refusesGap() []storetest.Deviation {
	return []storetest.Deviation{
		{Check: "CrashInRestore", Reason: "the old log stays before the snapshot, and every later entry is refused"},
		{Check: "CrashInInstallation", Reason: "as for CrashInRestore: the follower does not catch up"},
	}
}

func rawBolt() []storetest.Deviation {
	return []storetest.Deviation{
		{Check: "IsMonotonic",
			Reason: "it is not a raft.MonotonicLogStore: Raft does not empty it before " +
				"it installs a snapshot, which can leave a gap"},
		{Check: "NilEntry", Reason: "it panics"},
		{Check: "Contiguity", Reason: "any index is accepted"},
		{Check: "AllOrNothing", Reason: "a batch with a gap is accepted"},
		{Check: "HiddenIsMonotonic",
			Reason: "entries after a gap are accepted, so the follower continues with a gap in its log"},
		{Check: "DeleteMiddle", Reason: "a range in the middle is deleted, which leaves a gap"},
		{Check: "StableValues",
			Reason: "GetUint64 panics if the value is shorter than 8 bytes, and ignores all after the first 8; " +
				"for an empty value, Get returns nil"},
		{Check: "EmptyKey", Reason: noEmptyKey},
		{Check: "CurrentTermNeverDecreases",
			Reason: "any value is accepted, including a lower term"},
		{Check: "VoteTermRemovesCandidate",
			Reason: "a crash between the two writes of a vote leaves the old candidate in the new term"},
		{Check: "VotesAreFinal", Reason: "a second vote in a term replaces the first"},
		{Check: "CommitIndex", Reason: "not supported"},
		{Check: "MatchesReference", Reason: "because of the deviations above"},
		{Check: "Close", Reason: "methods of a closed store return bbolt's error \"database not open\""},
	}
}

func rawWAL() []storetest.Deviation {
	return []storetest.Deviation{
		{Check: "MissingKey",
			Reason: "for a missing key, Get returns nil and GetUint64 returns 0, without an error"},
		{Check: "NilAndEmptyBytes", Reason: absentIsEmpty},
		{Check: "NilEntry", Reason: "it panics"},
		{Check: "Contiguity",
			Reason: "a gap is rejected with another error; " +
				"index 18446744073709551615 is accepted, and no entry can follow it"},
		{Check: "HiddenIsMonotonic", Reason: "the error \"non-monotonic log entries\" does not name the cause"},
		{Check: "DeleteRange",
			Reason: "GetLog returns deleted entries at the front until their segment is removed"},
		{Check: "DeleteMiddle", Reason: "it is rejected with another error"},
		{Check: "StableValues",
			Reason: "for an empty value, GetUint64 returns 0 without an error"},
		{Check: "EmptyKey", Reason: noEmptyKey},
		{Check: "SharedKeys", Reason: "numbers are little endian, those of all other stores big endian"},
		{Check: "CurrentTermNeverDecreases",
			Reason: "any value is accepted, including a lower term"},
		{Check: "VoteTermRemovesCandidate",
			Reason: "a crash between the two writes of a vote leaves the old candidate in the new term; " +
				"for a candidate that was never set, Get returns no error"},
		{Check: "VotesAreFinal", Reason: "a second vote in a term replaces the first"},
		{Check: "CommitIndex", Reason: "not supported"},
		{Check: "ConcurrentReads",
			Reason: "as for DeleteRange; a read also fails with \"file already closed\" if its segment is removed meanwhile"},
		{Check: "MatchesReference", Reason: "because of the deviations above"},
		{Check: "Close", Reason: "methods of a closed store return another error, \"closed\""},
	}
}
