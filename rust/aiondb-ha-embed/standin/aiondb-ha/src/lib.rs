//! Stands in for AionDB's crate of this name: as much of it as aiondb-ha-embed and the server's HA runtime use.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeId(u64);

impl NodeId {
    pub fn new(id: u64) -> Self {
        NodeId(id)
    }

    pub fn get(self) -> u64 {
        self.0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch(u64);

impl Epoch {
    pub fn new(epoch: u64) -> Self {
        Epoch(epoch)
    }

    pub fn get(self) -> u64 {
        self.0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRole {
    Standalone,
    Primary,
    Replica,
}

#[derive(Debug)]
pub enum HaMessage {
    PromoteNotify { epoch: Epoch, new_primary_id: NodeId, new_primary_addr: String },
    DemoteRequest { epoch: Epoch, target_id: NodeId },
}

#[derive(Debug)]
pub struct DirectedHaMessage {
    pub target_id: NodeId,
    pub message: HaMessage,
}

#[derive(Debug)]
pub enum FailoverEvent {
    PrimaryLost,
    ElectionWon { epoch: Epoch },
    ElectionLost { epoch: Epoch },
    PromotionComplete { epoch: Epoch },
    NewPrimaryDetected { node_id: NodeId, epoch: Epoch, addr: String },
    StaleEpochDetected { local: Epoch, remote: Epoch },
}

#[derive(Debug)]
pub struct RaftNode;

// The four types that aiondb-ha-embed replaces. The server never reaches these.

#[derive(Debug)]
pub struct HealthMonitor;

#[derive(Debug)]
pub struct LeaderElection;

#[derive(Debug)]
pub struct FencingGuard;

#[derive(Debug)]
pub struct FailoverOrchestrator;
