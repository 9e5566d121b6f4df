// Package jsonlstore stores a Raft log in text files that people can read. Each
// entry is one line with a JSON object.
//
//	DIR/raft_log.jsonl     the open part of the log       DIR is 0700, files are 0600
//	DIR/raft_log.N.jsonl   sealed parts of about 16 MiB or less, each with an index file
//	DIR/raft_state.json    term, vote, commit index, and all other stable values
//	DIR/raft.lock          locked by the process that has the directory open
//
//	{"index":7,"term":2,"command":{"op":"set","key":"a"},"at":"2026-…Z","crc":"9c0d43f1"}
//	{"index":8,"term":2,"command":"set b 1","encoding":"text","at":"2026-…Z","crc":"5bd1e995"}
//	{"index":9,"term":2,"command":"gqJvcAE=","encoding":"base64","at":"2026-…Z","crc":"e7f02c5a"}
//
// A [Store] is a raft.LogStore and a raft.StableStore for any application of
// hashicorp/raft. It writes a payload of compact JSON unchanged, other text as a
// JSON string, and everything else in base64.
//
// AionDB's own commands are JSON, so the AionDB crate can read logs written here.
// To read logs written by the crate, use [WithForeignCommands].
//
// # Guarantees
//
//   - When StoreLogs, DeleteRange, Set or SetUint64 returns nil, the change
//     survives a power failure. Each StoreLogs takes one write and one sync.
//   - After a crash at any time, Open succeeds without help. It keeps every
//     acknowledged entry and removes the interrupted write.
//   - Damage to acknowledged data is reported with file, line, byte offset and
//     index. It is never returned as data, and never removed silently.
//   - After a failed sync, the store rejects writes until it is reopened. A full
//     disk is only an error: writes succeed again when there is space.
//   - After a crash during the restore of a snapshot, Raft can append again; see
//     [WithSnapshots].
//   - Reads run concurrently with writes and never wait for a sync.
//
// DESIGN.md in this directory describes the format, the effect of a crash at each
// step, and the limits of the guarantees.
//
// # Platforms
//
// The store is tested on Linux, and also opens on macOS, the BSDs and Windows.
// Windows needs NTFS, and a read may wait for a sync there. Its code is tested under
// Wine, which cannot show that data survives a power failure.
// On Solaris, illumos and AIX it compiles, and Open returns errors.ErrUnsupported.
//
// # Without a running node
//
// [Verify], [Cat], [Stat] and [Tail] read a directory without changing it, even
// while a node uses it. They see all parts of the log at one point in time.
// [Backup] copies a directory in use, which cp, tar and rsync cannot do safely.
// [Repair] makes a damaged directory usable again and keeps a copy of every file
// that it changes. [PlanRepair] returns what it would do, and the [Plan] in the
// report of Verify also says what Open would do.
//
// # Metrics
//
// The store reports to the process's go-metrics sink. Durations in milliseconds:
// raft.jsonl.getLog, .storeLogs and .deleteRange. Samples: .logsPerBatch (entries),
// .logBatchSize and .logSize (bytes).
package jsonlstore
