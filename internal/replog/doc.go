// Package replog is a replicated write-ahead log that drives a Machine: the keys of the demo's
// database, or the files of an AionDB server. It implements failover.Database, and knows nothing
// of Raft, gossip or elections.
//
//	        Append ──► queue ──► one writer ──► jsonlstore: one write, one sync
//	            ▲                                  │ flushed
//	            │ Ack{epoch, lsn}                  ▼
//	guard ──────┤                        a sender per replica ──► TCP ──► jsonlstore
//	applied ◄───┴── applier ◄── committed ◄── acks {epoch, flushed lsn} ◄────┘
//
// # Rules
//
// No acknowledged write is lost because of these rules:
//
//   - LSNs count records, from 1, without gaps. Epochs never decrease along a log. The
//     first record of every epoch is its begin record, written by Promote.
//   - A position covers flushed records only.
//   - A replica takes records only from the epoch it was told to follow, never of an
//     epoch below its fence. It checks this for every batch, under the lock that Fence
//     takes, so no record of a lower epoch is accepted after Fence has returned.
//   - Before a replica follows, it durably cuts its log to what it has in common with
//     the lineage of the timeline it follows. It refuses to cut committed records,
//     because that would mean that another rule is broken.
//   - A record is committed when a quorum of the voters has flushed it and the
//     begin record of the primary's own epoch. Records of older epochs are
//     committed along with that one, never by counting their copies alone.
//   - With Config.SendEarly, a replica may flush a record before the primary. It still
//     commits only after the primary's own flush, and if that fails the primacy ends.
//   - A write is acknowledged when it is committed and applied and the guard, asked
//     after that, still allows it.
//
// The quorum that flushed an acknowledged write and the quorum that was fenced and gave
// its positions before the next primary was chosen share a voter. That voter had the
// write, so the node with the highest position (epoch first) among that quorum has it
// too.
//
// # The log
//
// The log is a jsonlstore: a record's LSN is the index of its entry, its epoch
// the term. The commit index is the highest LSN that was known to be committed
// when the entry was written. So people can read it with jq, or with
// "aiondb-ha log cat DIR":
//
//	{"index":1,"term":1,"command":"Noop","type":"noop",…}             epoch 1 begins
//	{"index":2,"term":1,"command":{"put":"k","value":"v"},…}
//
// What a crash leaves of an unfinished write is cut off when the DB is opened. Damage to
// anything else keeps the DB from opening. Open reads the whole log for that, because the
// store itself reads only the last part.
//
// # Compaction
//
// Each node saves its Machine when the log has grown, and then removes the records that the save
// before that one covers. A replica that needs removed records gets a copy of the primary's Machine.
// It keeps its own data and position until the copy is durable.
package replog
