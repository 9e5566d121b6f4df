//! A mock of the HA runtime of AionDB's server. It has these habits of the real one:
//!
//! - It starts in its configured role, and a primary is writable.
//! - As a replica it reports what it has received, which is nothing if it started as primary.
//! - It obeys `StaleEpochDetected` only for a higher remote epoch.
//! - It sends `PromoteNotify` after its promotion.
//! - It logs an error and goes on.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use aiondb_ha_embed::{
    FailoverEvent, FailoverOrchestrator, FencingGuard, HaMessage, HealthMonitor, LeaderElection, NodeId, NodeRole,
    RaftNode,
};

const TICK: Duration = Duration::from_millis(20);

/// The messages that wait for each of three servers.
pub type Network = Arc<[Mutex<Vec<HaMessage>>; 3]>;

/// What a server knows of itself.
#[derive(Default)]
pub struct State {
    pub ticks: AtomicU64,
    pub primary: AtomicBool,
    pub promotions: AtomicU64,
    pub follows: AtomicU64,
    pub messages: AtomicU64,
    pub errors: Mutex<Vec<String>>,
    stop: AtomicBool,
}

pub struct Server {
    pub state: Arc<State>,
    runtime: Option<JoinHandle<()>>,
}

impl Server {
    pub fn start(id: u64, role: NodeRole, lsn: u64, network: &Network) -> Server {
        let state = Arc::new(State { primary: (role == NodeRole::Primary).into(), ..State::default() });
        let id = NodeId::new(id);
        let (health, election) = (HealthMonitor::new(id, TICK), LeaderElection::new(id, 3));
        let ha =
            FailoverOrchestrator::new(id, health.into(), election.into(), FencingGuard::new(id, None).into(), TICK);
        let received = if role == NodeRole::Primary { 0 } else { lsn };
        let runtime = Runtime { id, ha, lsn, received, state: state.clone(), network: network.clone() };
        Server { state, runtime: Some(std::thread::spawn(move || runtime.run())) }
    }

    pub fn is_writable(&self) -> bool {
        self.state.primary.load(SeqCst)
    }

    pub fn stop(&mut self) {
        self.state.stop.store(true, SeqCst);
        self.runtime.take().unwrap().join().unwrap();
    }
}

struct Runtime {
    id: NodeId,
    ha: FailoverOrchestrator,
    lsn: u64,
    received: u64,
    state: Arc<State>,
    network: Network,
}

impl Runtime {
    fn run(self) {
        while !self.state.stop.load(SeqCst) {
            let primary = self.state.primary.load(SeqCst);
            let (lsn, role) = if primary { (self.lsn, NodeRole::Primary) } else { (self.received, NodeRole::Replica) };
            let message = self.network[self.id.get() as usize - 1].lock().unwrap().pop();
            let (count, result) = match message {
                Some(m) => (&self.state.messages, self.ha.handle_message_with_raft(m, lsn, role, &RaftNode.into())),
                None => (&self.state.ticks, self.ha.tick(lsn, role)),
            };
            match result {
                Ok((_, events)) => events.into_iter().for_each(|event| self.obey(event)),
                Err(error) => self.state.errors.lock().unwrap().push(error.0),
            }
            count.fetch_add(1, SeqCst);
            std::thread::sleep(TICK);
        }
    }

    fn obey(&self, event: FailoverEvent) {
        match event {
            FailoverEvent::ElectionWon { epoch } => {
                self.state.primary.store(true, SeqCst);
                self.state.promotions.fetch_add(1, SeqCst);
                self.ha.confirm_promotion(epoch).unwrap();
                for (_, inbox) in (1..).zip(self.network.iter()).filter(|(id, _)| *id != self.id.get()) {
                    let news = HaMessage::PromoteNotify { epoch, new_primary_id: self.id, new_primary_addr: "".into() };
                    inbox.lock().unwrap().push(news);
                }
            }
            FailoverEvent::StaleEpochDetected { local, remote } if remote.get() > local.get() => {
                self.state.primary.store(false, SeqCst);
            }
            FailoverEvent::NewPrimaryDetected { node_id, .. } if node_id != self.id => {
                self.state.primary.store(false, SeqCst);
                self.state.follows.store(node_id.get(), SeqCst);
            }
            _ => {}
        }
    }
}
