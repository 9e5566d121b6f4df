use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::{Demotion, Epoch, HaMessage, NodeId, NodeRole, Promotion};

/// Judges the primary by the heartbeats that a program receives from nodes of AionDB's own HA.
///
/// A [`Node`](crate::Node) judges it by itself; [`Status`](crate::Status) has the result.
#[derive(Debug)]
pub struct HealthMonitor {
    local: NodeId,
    timeout: Duration,
    primary: Mutex<Option<Seen>>,
}

/// The last heartbeat of a primary.
#[derive(Clone, Copy, Debug)]
struct Seen {
    node: NodeId,
    epoch: Epoch,
    at: Instant,
}

/// What is known about the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrimaryHealthStatus {
    /// It has sent a heartbeat recently.
    Healthy,
    /// It is silent for longer than the timeout.
    Unreachable {
        /// The primary.
        node_id: NodeId,
        /// The time since its last heartbeat.
        silent_for: Duration,
    },
    /// No primary was heard yet.
    Unknown,
}

impl HealthMonitor {
    /// Returns a monitor for node `local`. A primary is unreachable after `timeout` without a heartbeat.
    pub fn new(local: NodeId, timeout: Duration) -> Self {
        HealthMonitor { local, timeout, primary: Mutex::new(None) }
    }

    /// Takes note of a message from another node. Heartbeats of primaries count, unless a primary of a
    /// higher epoch was heard.
    pub fn observe(&self, message: &HaMessage) {
        self.observe_at(message, Instant::now());
    }

    fn observe_at(&self, message: &HaMessage, at: Instant) {
        let HaMessage::Heartbeat { epoch, node_id: node, role: NodeRole::Primary, .. } = *message else { return };
        let mut primary = self.primary.lock().unwrap_or_else(PoisonError::into_inner);
        if node != self.local && primary.is_none_or(|seen| seen.epoch <= epoch) {
            *primary = Some(Seen { node, epoch, at });
        }
    }

    /// Returns what is known about the primary at this moment.
    pub fn check_primary_health(&self) -> PrimaryHealthStatus {
        self.check_at(Instant::now())
    }

    fn check_at(&self, now: Instant) -> PrimaryHealthStatus {
        match *self.primary.lock().unwrap_or_else(PoisonError::into_inner) {
            None => PrimaryHealthStatus::Unknown,
            Some(seen) => match now.saturating_duration_since(seen.at) {
                silent_for if silent_for > self.timeout => {
                    PrimaryHealthStatus::Unreachable { node_id: seen.node, silent_for }
                }
                _ => PrimaryHealthStatus::Healthy,
            },
        }
    }
}

/// What happened in a failover, in the words of AionDB's server. The callbacks of a
/// [`Database`](crate::Database) are converted with `from`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // the names of the fields say it
pub enum FailoverEvent {
    /// There is no primary.
    PrimaryLost,
    /// This node is to become primary.
    ElectionWon { epoch: Epoch },
    /// Another node is better suited, or has a higher epoch.
    ElectionLost { epoch: Epoch },
    /// This node is primary.
    PromotionComplete { epoch: Epoch },
    /// Another node is primary, and its database has the address `addr`.
    NewPrimaryDetected { node_id: NodeId, epoch: Epoch, addr: String },
    /// A higher epoch has begun than that of this node.
    StaleEpochDetected { local: Epoch, remote: Epoch },
}

impl From<&Promotion> for FailoverEvent {
    fn from(promotion: &Promotion) -> Self {
        FailoverEvent::ElectionWon { epoch: promotion.epoch }
    }
}

impl From<&Demotion> for FailoverEvent {
    fn from(demotion: &Demotion) -> Self {
        match demotion.primary {
            None => FailoverEvent::PrimaryLost,
            Some(node_id) => {
                FailoverEvent::NewPrimaryDetected { node_id, epoch: demotion.epoch, addr: demotion.address.clone() }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_primary_counts() {
        let monitor = HealthMonitor::new(NodeId::new(1), Duration::from_secs(5));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let beat = |epoch, node, role| HaMessage::Heartbeat {
            epoch: Epoch::new(epoch),
            node_id: NodeId::new(node),
            wal_lsn: 0,
            role,
            timestamp_us: 0,
        };
        assert_eq!(monitor.check_at(at(0)), PrimaryHealthStatus::Unknown);
        monitor.observe_at(&beat(9, 3, NodeRole::Replica), at(0));
        monitor.observe_at(&beat(9, 1, NodeRole::Primary), at(0)); // this node itself
        assert_eq!(monitor.check_at(at(0)), PrimaryHealthStatus::Unknown);
        monitor.observe_at(&beat(4, 2, NodeRole::Primary), at(1));
        assert_eq!(monitor.check_at(at(6)), PrimaryHealthStatus::Healthy);
        monitor.observe_at(&beat(3, 3, NodeRole::Primary), at(6)); // deposed, and does not know it
        let silent_for = Duration::from_secs(6);
        let expected = PrimaryHealthStatus::Unreachable { node_id: NodeId::new(2), silent_for };
        assert_eq!(monitor.check_at(at(7)), expected);
        monitor.observe_at(&beat(5, 3, NodeRole::Primary), at(8));
        assert_eq!(monitor.check_at(at(9)), PrimaryHealthStatus::Healthy);
    }
}
