use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::json::{self, Fields};
use crate::state::{Entry, Event, Member, Outcome, Shard, Status};
use crate::{lease, sys, Database, Error, NodeId, RaftCommand};

/// A running member of the cluster. Its methods may be called from any thread and block; an async
/// server calls them with `spawn_blocking`. Dropping a node closes it.
pub struct Node {
    handle: sys::Handle,
    lease: lease::Page,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("lease", &self.lease).finish_non_exhaustive()
    }
}

/// How current the result of a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// It reflects every command that was committed before the call. That needs the leader, and takes
    /// at most this long.
    Current(Duration),
    /// It is what this node has.
    Stale,
}

impl Read {
    fn limit(self) -> Option<Duration> {
        match self {
            Read::Current(limit) => Some(limit),
            Read::Stale => None,
        }
    }
}

// What aha_read reads.
const MEMBERS: i32 = 1;
const SHARDS: i32 = 2;
const SETTINGS: i32 = 3;
const KEYS: i32 = 4;

impl Node {
    /// Starts a node that takes part in the cluster and drives `db`. That can take seconds, and callbacks
    /// begin before it returns. It does not wait for other nodes; a new cluster begins when all its nodes
    /// run.
    ///
    /// The settings are the `AIONDB_HA_` variables of `aiondb-ha serve`. The environment is not read,
    /// with one exception: `AIONDB_HA_LIBRARY` is the path of `libaiondb_ha.so`. Without it the system
    /// searches for the library.
    ///
    /// The first call in a process loads the library, which starts the Go runtime. The threads of Go
    /// block the signals that a server handles, so its handlers do not run there.
    pub fn open<K, V>(settings: impl IntoIterator<Item = (K, V)>, db: Arc<dyn Database>) -> Result<Node, Error>
    where
        K: AsRef<str>,
        V: AsRef<str>,
    {
        let mut lines = String::new();
        for (name, value) in settings {
            let (name, value) = (name.as_ref(), value.as_ref());
            if name.contains(['=', '\n']) || value.contains('\n') {
                return Err(Error::invalid(format!("{}: a setting must be one line", name.escape_debug())));
            }
            lines.extend([name, "=", value, "\n"]);
        }
        sys::load(&std::env::var("AIONDB_HA_LIBRARY").unwrap_or_else(|_| "libaiondb_ha.so".to_owned()))?;
        let (handle, lease) = sys::Handle::open(&lines, db)?;
        Ok(Node { handle, lease })
    }

    /// Returns the lease of this node. Every [`Promotion`](crate::Promotion) has it too.
    pub fn lease(&self) -> lease::Page {
        self.lease.clone()
    }

    /// Hands the primacy over if this node has it, demotes the database, leaves the cluster, and
    /// releases port and files. It returns when that is done, which can take seconds. The node is
    /// closed even after an error. Dropping the node does the same and ignores the error.
    pub fn close(self) -> Result<(), Error> {
        self.handle.close()
    }

    /// Waits until the node has failed, for at most `wait`, and returns why and what to do. `None` means that it
    /// still runs.
    ///
    /// A node fails if it cannot keep its state, for example because its file system has become read-only. It ends
    /// the lease, votes no more and demotes the database. Requests then fail with
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed). Drop the node, and open it again after the repair. A full
    /// disk is no failure.
    pub fn wait_for_failure(&self, wait: Duration) -> Option<Error> {
        self.handle.wait_for_failure(wait).err()
    }

    /// Returns what this node knows about itself and the cluster. It does not ask other nodes.
    pub fn status(&self) -> Result<Status, Error> {
        Status::parse(self.handle.status()?)
    }

    /// Returns the events after the one with the number `after`, oldest first. Start with 0 and
    /// continue with the last [`Event::seq`]. If there is none it waits for the next one, for at most
    /// `wait`. Only the newest events are kept.
    pub fn events(&self, after: u64, wait: Duration) -> Result<Vec<Event>, Error> {
        let answer = json::parse(&self.handle.events(after, wait)?)?;
        Ok(answer.list("events").iter().map(Event::from_value).collect())
    }

    /// Commits a command to the replicated state, on any node, within `limit`.
    ///
    /// After [`ErrorKind::OutcomeUnknown`](crate::ErrorKind::OutcomeUnknown) the command may have been
    /// committed, or may be later.
    pub fn propose(&self, command: &RaftCommand, limit: Duration) -> Result<Outcome, Error> {
        Outcome::parse(&self.handle.propose(limit, &command.to_json(), None)?)
    }

    /// Writes a key only if it has the given revision ([`Entry::revision`]), 0 if it must not exist.
    /// Otherwise it fails with [`ErrorKind::WrongRevision`](crate::ErrorKind::WrongRevision). A `value` of
    /// `None` deletes the key. If the outcome says `changed`, its index is the new revision.
    pub fn write_if(&self, key: &[u8], value: Option<&[u8]>, revision: u64, limit: Duration) -> Result<Outcome, Error> {
        let command = RaftCommand::KvWrite { key: key.into(), value: value.map(Into::into) };
        Outcome::parse(&self.handle.propose(limit, &command.to_json(), Some(revision))?)
    }

    /// Returns the registered nodes with the addresses of their databases.
    pub fn members(&self, read: Read) -> Result<Vec<Member>, Error> {
        let answer = json::parse(&self.handle.read(read.limit(), MEMBERS, &[])?)?;
        Ok(answer.list("members").iter().map(Member::from_value).collect())
    }

    /// Returns the shard assignments.
    pub fn shards(&self, read: Read) -> Result<Vec<Shard>, Error> {
        let answer = json::parse(&self.handle.read(read.limit(), SHARDS, &[])?)?;
        Ok(answer.list("shards").iter().map(Shard::from_value).collect())
    }

    /// Returns the settings of the cluster, as names and values.
    pub fn settings(&self, read: Read) -> Result<Vec<(String, String)>, Error> {
        let answer = json::parse(&self.handle.read(read.limit(), SETTINGS, &[])?)?;
        Ok(answer.list("settings").iter().map(|s| (s.text("key"), s.text("value"))).collect())
    }

    /// Returns the keys that start with `prefix`, sorted, at most 10,000.
    pub fn keys(&self, prefix: &[u8], read: Read) -> Result<Vec<Entry>, Error> {
        let answer = json::parse(&self.handle.read(read.limit(), KEYS, prefix)?)?;
        answer.list("entries").iter().map(Entry::from_value).collect()
    }

    /// Hands the primacy to another node, or to the best replica, within `limit`. It may be called on
    /// any node.
    pub fn switchover(&self, to: Option<NodeId>, limit: Duration) -> Result<(), Error> {
        self.handle.switchover(limit, to.map_or(0, NodeId::get)).map(|_| ())
    }
}
