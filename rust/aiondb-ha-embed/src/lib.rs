#![doc = include_str!("../README.md")]
// No item has #[deprecated]: that would fail the build of a server with -Dwarnings.

mod bridge;
mod settings;

use std::io::Write;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use aiondb_core::{DbError, DbResult};
use bridge::Bridge;
use node::Node;
pub use upstream::*;

const DEPRECATION: &str = "this crate is deprecated. It relies on AionDB's own replication, which loses data: a \
    failover can lose acknowledged rows, and the promoted server may never start again. Call \
    aiondb_ha::aiondb::enter() instead; see docs/aiondb/link.md of aiondb-ha";

/// Writes a warning to standard error, whatever the log level is.
fn warn(text: &str) {
    _ = writeln!(std::io::stderr(), "WARNING aiondb-ha-embed: {text}");
}

/// Replaces the type of this name. The node watches the other nodes by itself.
#[derive(Debug)]
pub struct HealthMonitor;

impl HealthMonitor {
    /// Returns the replacement. The arguments have no effect.
    pub fn new(_: NodeId, _: Duration) -> Self {
        HealthMonitor
    }
}

/// Replaces the type of this name. The node counts the votes.
#[derive(Debug)]
pub struct LeaderElection;

impl LeaderElection {
    /// Returns the replacement. The arguments have no effect.
    pub fn new(_: NodeId, _: usize) -> Self {
        LeaderElection
    }
}

/// Replaces the type of this name. The node keeps the fencing token.
#[derive(Debug)]
pub struct FencingGuard;

impl FencingGuard {
    /// Returns the replacement. The arguments have no effect.
    pub fn new(_: NodeId, _: Option<PathBuf>) -> Self {
        FencingGuard
    }
}

/// Replaces the type of this name. It runs the node, and drives the server with the events of [`tick`].
///
/// [`tick`]: FailoverOrchestrator::tick
pub struct FailoverOrchestrator {
    bridge: Arc<Bridge>,
    thread: Option<JoinHandle<()>>,
}

impl FailoverOrchestrator {
    /// Starts the node in the background. Only the node ID has an effect; the settings come from the environment,
    /// as those of the server.
    pub fn new(id: NodeId, _: Arc<HealthMonitor>, _: Arc<LeaderElection>, _: Arc<FencingGuard>, _: Duration) -> Self {
        warn(DEPRECATION);
        let dir = settings::state_dir(id.get());
        let settings = settings::of_node(id.get(), &dir);
        let bridge = Arc::new(Bridge::new(dir.join(format!("lineage-{}", id.get()))));
        let runs = bridge.clone();
        let thread = std::thread::spawn(move || {
            let opened = settings.and_then(|settings| {
                std::fs::create_dir_all(&dir).map_err(|error| format!("create {dir:?}: {error}"))?;
                Ok(Node::open(settings, runs.clone())?)
            });
            if let Err(error) = opened.and_then(|node| runs.watch(&node)) {
                runs.fail(format!("aiondb-ha: {error}; this server is read-only until it restarts"));
            }
        });
        FailoverOrchestrator { bridge, thread: Some(thread) }
    }

    /// Takes note of the server's position and role, and returns what the server has to do. There are no messages
    /// to send, because the nodes talk to each other directly. A server that is not elected is told to step down.
    /// If the node could not start or has failed, one call a minute fails with the cause.
    pub fn tick(&self, own_lsn: u64, own_role: NodeRole) -> DbResult<(Vec<HaMessage>, Vec<FailoverEvent>)> {
        match self.bridge.update(|server| server.tick(own_lsn, matches!(own_role, NodeRole::Primary))) {
            Ok(events) => Ok((Vec::new(), events)),
            Err(reason) => Err(DbError::internal(reason.as_str())),
        }
    }

    /// Reports that the server has carried out the promotion of an epoch.
    pub fn confirm_promotion(&self, epoch: Epoch) -> DbResult<()> {
        self.bridge.update(|server| server.confirmed = epoch.get());
        Ok(())
    }

    /// Does nothing: the node knows its state.
    pub fn set_idle(&self) {}

    /// Does nothing: the node knows its state.
    pub fn set_monitoring(&self) {}

    /// Ignores the `PromoteNotify` that every server sends after its promotion, and rejects other messages. Only a
    /// server with AionDB's own HA sends those, and both cannot be in one cluster.
    pub fn handle_message(
        &self,
        message: HaMessage,
        _: u64,
        _: NodeRole,
    ) -> DbResult<(Vec<HaMessage>, Vec<FailoverEvent>)> {
        if matches!(message, HaMessage::PromoteNotify { .. }) {
            return Ok((Vec::new(), Vec::new()));
        }
        Err(DbError::internal("a server with AionDB's own HA is in the cluster: change its Cargo.toml too"))
    }

    /// As [`handle_message`](Self::handle_message).
    pub fn handle_message_with_raft(
        &self,
        message: HaMessage,
        lsn: u64,
        role: NodeRole,
        _: &Mutex<RaftNode>,
    ) -> DbResult<(Vec<HaMessage>, Vec<FailoverEvent>)> {
        self.handle_message(message, lsn, role)
    }

    /// Returns no messages: the nodes have a Raft log of their own.
    pub fn build_raft_append_entries_messages(&self, _: &Mutex<RaftNode>) -> DbResult<Vec<DirectedHaMessage>> {
        Ok(Vec::new())
    }
}

impl Drop for FailoverOrchestrator {
    fn drop(&mut self) {
        self.bridge.update(|server| server.closing = true);
        if let Some(thread) = self.thread.take() {
            _ = thread.join();
        }
    }
}
