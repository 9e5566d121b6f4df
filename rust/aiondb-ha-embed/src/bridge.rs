//! The server as the database of a node.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use node::{Call, Database, Demotion, Failure, Node, Position, Promotion, Segment};
use upstream::{Epoch, FailoverEvent, NodeId};

/// How often a callback that waits for the server looks whether it is canceled.
const CANCEL_CHECK: Duration = Duration::from_millis(20);

/// How often the node is asked whether it has failed.
const FAILURE_CHECK: Duration = Duration::from_millis(250);

/// How often the server is told that its node did not start or has failed. It logs every error.
const REPEAT_FAILURE: Duration = Duration::from_secs(60);

/// What the server has reported, and what it must be told.
#[derive(Default)]
pub(crate) struct Server {
    ticks: u64,
    lsn: u64,       // the highest one that it has reported
    detached: bool, // it has records that it wrote as primary, and cannot follow another timeline
    is_primary: bool,
    elected: Option<u64>, // the epoch in which it may be primary
    pub confirmed: u64,   // the epoch of the last promotion that the server has carried out
    floor: u64,           // the highest epoch that was fenced
    lineage: Vec<Segment>,
    events: VecDeque<FailoverEvent>,
    pub closing: bool,
    failure: Option<String>, // why the node did not start, or has failed
    failure_told: Option<Instant>,
}

impl Server {
    /// Takes a report of the server, and returns what it has to do.
    pub fn tick(&mut self, lsn: u64, is_primary: bool) -> Result<Vec<FailoverEvent>, String> {
        self.ticks += 1;
        // A demoted server reports only what it has received as a replica: 0 if it started as primary.
        self.lsn = self.lsn.max(lsn);
        self.detached = lsn < self.lsn;
        self.is_primary = is_primary;
        let mut events: Vec<_> = self.events.drain(..).collect();
        match self.elected {
            Some(epoch) if epoch != self.confirmed || !is_primary => {
                events.push(FailoverEvent::ElectionWon { epoch: Epoch::new(epoch) });
                self.is_primary = true; // a demotion must wait for the next report
            }
            // The server steps down only for a higher epoch. After the loss of the majority there is none yet.
            None if is_primary => events.push(FailoverEvent::StaleEpochDetected {
                local: Epoch::new(self.confirmed),
                remote: Epoch::new(self.floor.max(self.confirmed + 1)),
            }),
            _ => {}
        }
        // An error carries no events, so it waits until the server is read-only.
        let told = self.failure_told.is_some_and(|at| at.elapsed() < REPEAT_FAILURE);
        match &self.failure {
            Some(reason) if events.is_empty() && !told => {
                self.failure_told = Some(Instant::now());
                Err(reason.clone())
            }
            _ => Ok(events),
        }
    }
}

/// The server as a database. The server cannot be called, so callbacks wait for its next ticks.
pub(crate) struct Bridge {
    server: Mutex<Server>,
    changed: Condvar,
    lineage_file: PathBuf,
}

impl Bridge {
    pub fn new(lineage_file: PathBuf) -> Self {
        let server = Server { lineage: load_lineage(&lineage_file), ..Server::default() };
        Bridge { server: Mutex::new(server), changed: Condvar::new(), lineage_file }
    }

    /// Returns when the server closes, or with the reason when the node has failed.
    pub fn watch(&self, node: &Node) -> Result<(), Failure> {
        loop {
            if let Some(failure) = node.wait_for_failure(Duration::ZERO) {
                return Err(failure.into());
            }
            let waited = self.changed.wait_timeout_while(self.lock(), FAILURE_CHECK, |server| !server.closing);
            if waited.unwrap_or_else(PoisonError::into_inner).0.closing {
                return Ok(());
            }
        }
    }

    /// Makes the server read-only, and tells it why.
    pub fn fail(&self, reason: String) {
        self.update(|server| (server.elected, server.failure) = (None, Some(reason)));
    }

    fn lock(&self) -> MutexGuard<'_, Server> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes what is known about the server, and wakes the callbacks.
    pub fn update<T>(&self, change: impl FnOnce(&mut Server) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_all();
        result
    }

    /// Waits until done returns true.
    fn wait(&self, call: &Call<'_>, done: impl Fn(&Server) -> bool) -> Result<MutexGuard<'_, Server>, Failure> {
        let mut server = self.lock();
        while !done(&server) {
            if server.closing || call.is_canceled() || call.remaining() == Some(Duration::ZERO) {
                return Err("the server did not react in time".into());
            }
            let waited = self.changed.wait_timeout(server, CANCEL_CHECK);
            server = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(server)
    }

    /// Tells the server to stop being primary, and waits until it has. A server that closes has no more ticks.
    fn depose(&self, call: &Call<'_>) -> Result<(), Failure> {
        self.update(|server| server.elected = None);
        self.wait(call, |server| server.ticks > 0 && !server.is_primary || server.closing).map(|_| ())
    }

    /// Remembers the timeline. The server's LSNs have none, so the node would not know after a restart which
    /// primary wrote them.
    fn set_lineage(&self, lineage: Vec<Segment>) -> Result<(), Failure> {
        if !lineage.is_empty() && self.lock().lineage != lineage {
            save_lineage(&self.lineage_file, &lineage)?;
            self.lock().lineage = lineage;
        }
        Ok(())
    }
}

fn save_lineage(file: &Path, lineage: &[Segment]) -> std::io::Result<()> {
    let text: String = lineage.iter().map(|s| format!("{} {}\n", s.epoch, s.end)).collect();
    let temporary = file.with_extension("new");
    std::fs::write(&temporary, text)?;
    std::fs::rename(temporary, file)
}

/// Reads what save_lineage wrote; empty if there is no such file.
fn load_lineage(file: &Path) -> Vec<Segment> {
    let parse = |line: &str| {
        let (epoch, end) = line.split_once(' ')?;
        Some(Segment { epoch: node::Epoch::new(epoch.parse().ok()?), end: end.parse().ok()? })
    };
    std::fs::read_to_string(file).unwrap_or_default().lines().map_while(parse).collect()
}

impl Database for Bridge {
    fn position(&self, call: &Call<'_>) -> Result<Position, Failure> {
        let before = self.lock().ticks;
        let server = self.wait(call, |server| server.ticks > before)?; // not what it reported earlier
        let wrote = server.lineage.iter().find(|segment| server.lsn > 0 && segment.end >= server.lsn);
        Ok(Position { timeline: wrote.map_or_else(Default::default, |segment| segment.epoch), lsn: server.lsn })
    }

    fn fence(&self, call: &Call<'_>, epoch: node::Epoch) -> Result<(), Failure> {
        let mut server = self.lock();
        server.floor = server.floor.max(epoch.get());
        let deposed = server.elected < Some(server.floor);
        drop(server);
        if deposed {
            self.depose(call)?;
        }
        Ok(())
    }

    fn promote(&self, call: &Call<'_>, promotion: Promotion) -> Result<(), Failure> {
        let epoch = promotion.epoch.get();
        let check = |server: &Server| match epoch < server.floor {
            true => Err(format!("epoch {epoch} is over")),
            false => Ok(()),
        };
        check(&self.lock())?;
        self.set_lineage(promotion.lineage)?;
        self.update(|server| check(server).map(|()| server.elected = Some(epoch)))?;
        self.wait(call, |server| server.confirmed == epoch && server.is_primary).map(|_| ())
    }

    fn demote(&self, call: &Call<'_>, demotion: Demotion) -> Result<(), Failure> {
        self.depose(call)?;
        let detached = self.lock().detached;
        if !detached {
            self.set_lineage(demotion.lineage)?;
        }
        if let Some(primary) = demotion.primary {
            self.update(|server| {
                server.events.push_back(FailoverEvent::NewPrimaryDetected {
                    node_id: NodeId::new(primary.get()),
                    epoch: Epoch::new(demotion.epoch.get()),
                    addr: demotion.address,
                });
            });
        }
        Ok(())
    }
}
