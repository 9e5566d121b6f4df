//! Tests with real nodes of the library. `make rust-test` builds it and sets AIONDB_HA_LIBRARY.

mod common;

use std::collections::HashMap;
use std::io::{Read as _, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use aiondb_ha::lease::Refusal;
use aiondb_ha::{
    Call, Database, Demotion, Epoch, ErrorKind, Failure, Level, Node, NodeId, NodeRole, Position, Promotion,
    RaftCommand, Read, WriteWatcher,
};
use common::{await_that, free_address, Memory, Settings};

const LIMIT: Duration = Duration::from_secs(20);

/// One node takes a database through everything that the interface offers.
#[test]
fn one_node() {
    let settings = Settings::new("one", 1);
    let db = Memory::new();
    let api = free_address();
    let lines = settings.of(1).into_iter().chain([("AIONDB_HA_API_ADDR", api.clone())]);
    let node = Node::open(lines, db.clone()).unwrap();
    let promotion = db.promotion();
    assert_eq!(promotion.quorum.nodes, [NodeId::new(1)]);
    assert_eq!(promotion.lineage.last().unwrap().epoch, promotion.epoch);
    await_that("the lease is open", || promotion.check().is_ok());
    assert_eq!(node.lease().check(promotion.epoch), Ok(()));
    assert!(promotion.lease.valid_for(promotion.epoch, Instant::now()).unwrap() > Duration::ZERO);
    assert_eq!(promotion.lease.check(Epoch::new(promotion.epoch.get() + 1)), Err(Refusal::NotPrimary));
    promotion.acknowledging();

    let put = |key: &[u8], value: &[u8]| RaftCommand::KvWrite { key: key.into(), value: Some(value.into()) };
    let first = node.propose(&put(b"k1", b"\xff\x00"), LIMIT).unwrap();
    assert!(first.changed);
    assert!(!node.propose(&put(b"k1", b"\xff\x00"), LIMIT).unwrap().changed);
    let wrong = node.write_if(b"k1", Some(b"x"), first.index + 1, LIMIT).unwrap_err();
    assert_eq!(wrong.kind(), ErrorKind::WrongRevision, "{wrong}");
    let second = node.write_if(b"k1", Some(b"x"), first.index, LIMIT).unwrap();
    let entries = node.keys(b"k", Read::Current(LIMIT)).unwrap();
    assert_eq!((entries.len(), entries[0].value.as_slice(), entries[0].revision), (1, &b"x"[..], second.index));

    await_that("the node is registered", || !node.members(Read::Current(LIMIT)).unwrap().is_empty());
    let shard = RaftCommand::AssignShard { table_id: 7, shard_id: 2, node_id: NodeId::new(1) };
    node.propose(&shard, LIMIT).unwrap();
    assert_eq!(node.shards(Read::Current(LIMIT)).unwrap()[0].table_id, 7);
    let refused = RaftCommand::AssignShard { table_id: 7, shard_id: 2, node_id: NodeId::new(9) };
    assert_eq!(node.propose(&refused, LIMIT).unwrap_err().kind(), ErrorKind::Refused);
    node.propose(&RaftCommand::UpdateConfig { key: "color".into(), value: "blue".into() }, LIMIT).unwrap();
    assert_eq!(node.settings(Read::Stale).unwrap(), [("color".to_owned(), "blue".to_owned())]);
    assert_eq!(node.members(Read::Current(LIMIT)).unwrap()[0].node_id, NodeId::new(1));

    let status = node.status().unwrap();
    assert_eq!((status.role, status.primary, status.epoch), (NodeRole::Primary, Some(NodeId::new(1)), promotion.epoch));
    assert_eq!((status.quorum.voters, status.nodes.len()), (1, 1));
    let events = node.events(0, Duration::ZERO).unwrap();
    assert!(events.iter().any(|e| e.event == "PromotionComplete"), "{events:?}");
    assert!(node.events(events.last().unwrap().seq + 1000, Duration::from_millis(1)).unwrap().is_empty());

    let mut stream = TcpStream::connect(&api).unwrap();
    stream.write_all(b"GET /primary HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    node.close().unwrap();
    assert!(TcpStream::connect(&api).is_err());
    assert_eq!(promotion.check(), Err(Refusal::NotPrimary));
    promotion.acknowledging(); // of a closed node: ignored
    assert!(db.primary().is_none());
}

/// A primary whose lease file is truncated fails. The program goes on, and learns why.
#[test]
fn node_fails() {
    let settings = Settings::new("fails", 1);
    let db = Memory::new();
    let lease = std::env::temp_dir().join(format!("aiondb-ha-lease-{}", std::process::id()));
    let lines = settings.of(1).into_iter().chain([("AIONDB_HA_LEASE_FILE", lease.display().to_string())]);
    let node = Node::open(lines, db.clone()).unwrap();
    let promotion = db.promotion();
    assert_eq!(node.wait_for_failure(Duration::ZERO), None);
    std::fs::write(&lease, "").unwrap();
    let failure = node.wait_for_failure(LIMIT).unwrap();
    assert!(failure.kind() == ErrorKind::Failed && failure.to_string().contains("lease file"), "{failure}");
    assert_eq!(promotion.check(), Err(Refusal::NotPrimary));
    assert_eq!(node.members(Read::Current(LIMIT)).unwrap_err().kind(), ErrorKind::Closed);
    await_that("the database is demoted", || db.primary().is_none());
    assert_eq!(node.close().unwrap_err().kind(), ErrorKind::Failed);
    std::fs::remove_file(lease).unwrap();
}

/// Three nodes in one process: a replica learns the address of the primary, a switchover stops the
/// writes first, and a database that reports a failure is replaced.
#[test]
fn three_nodes() {
    let settings = Settings::new("three", 3);
    let databases = [1, 2, 3].map(|_| Memory::new());
    let nodes = [1, 2, 3].map(|id| Node::open(settings.of(id), databases[id - 1].clone()).unwrap());
    let primary = || {
        let mut found = None;
        await_that("there is a primary", || {
            found = databases.iter().position(|db| db.primary().is_some_and(|p| p.check().is_ok()));
            found.is_some()
        });
        found.unwrap()
    };
    let first = primary();
    assert_eq!(databases[first].promotion().quorum.copies, 2);
    let next = (first + 1) % 3;
    let target = NodeId::new(next as u64 + 1);
    let address = format!("127.0.0.1:{}", first + 1);
    await_that("the replica follows", || databases[next].follows().is_some_and(|d| d.address == address));
    await_that("the switchover succeeds", || nodes[first].switchover(Some(target), LIMIT).is_ok());
    await_that("the target is primary", || primary() == next);
    assert!(databases[first].stopped.load(Ordering::SeqCst) > 0);

    databases[next].promotion().failed("a test");
    await_that("another node is primary", || primary() != next);
    drop(nodes);
    assert!(databases.iter().all(|db| db.primary().is_none()));
}

/// A database whose callbacks all panic at first.
struct Panics {
    inner: Arc<Memory>,
    calls: Mutex<HashMap<&'static str, u32>>,
}

impl Panics {
    /// Panics in the first calls with this name.
    fn panic_first(&self, times: u32, name: &'static str) {
        let call = {
            let mut calls = self.calls.lock().unwrap();
            let call = calls.entry(name).or_default();
            *call += 1;
            *call
        };
        assert!(call > times, "{name} panics");
    }
}

impl Database for Panics {
    fn position(&self, call: &Call<'_>) -> Result<Position, Failure> {
        self.panic_first(1, "position");
        self.inner.position(call)
    }
    fn fence(&self, call: &Call<'_>, epoch: Epoch) -> Result<(), Failure> {
        self.panic_first(2, "fence");
        self.inner.fence(call, epoch)
    }
    fn promote(&self, call: &Call<'_>, promotion: Promotion) -> Result<(), Failure> {
        self.panic_first(1, "promote");
        self.inner.promote(call, promotion)
    }
    fn demote(&self, call: &Call<'_>, demotion: Demotion) -> Result<(), Failure> {
        self.panic_first(1, "demote");
        self.inner.demote(call, demotion)
    }
    fn write_watcher(&self) -> Option<&dyn WriteWatcher> {
        Some(self)
    }
    fn log(&self, _: Level, _: &str) {
        self.panic_first(1, "log");
    }
}

impl WriteWatcher for Panics {
    fn write_in_flight(&self) -> Option<Instant> {
        self.panic_first(1, "write_in_flight");
        None
    }
}

/// A panic in a callback fails that call and nothing else.
#[test]
fn panics() {
    std::panic::set_hook(Box::new(|info| println!("{info}"))); // without a stack
    let settings = Settings::new("panics", 1);
    let db = Arc::new(Panics { inner: Memory::new(), calls: Mutex::default() });
    let error = Node::open(settings.of(1), db.clone()).expect_err("a node does not start without a fence");
    assert!(error.to_string().contains("the callback panicked: fence panics"), "{error}");
    let node = Node::open(settings.of(1), db.clone()).unwrap();
    let promotion = db.inner.promotion();
    await_that("the lease is open", || promotion.check().is_ok());
    for name in ["position", "promote", "demote", "log", "write_in_flight"] {
        assert!(db.calls.lock().unwrap()[name] > 1, "{name} was not called again");
    }
    node.close().unwrap();
}

/// A witness votes, and leaves the database alone.
#[test]
fn witness() {
    let settings = Settings::new("witness", 3);
    let db = Memory::new();
    let lines = settings.of(3).into_iter().chain([("AIONDB_HA_WITNESS", "true".to_owned())]);
    let node = Node::open(lines, db.clone()).unwrap();
    assert_eq!(node.status().unwrap().node_id, NodeId::new(3));
    node.close().unwrap();
    assert!(db.follows().is_none());
}

/// What is wrong with the settings comes back as an error.
#[test]
fn wrong_settings() {
    let open = |settings: &[(&str, &str)]| Node::open(settings.iter().copied(), Memory::new()).unwrap_err();
    let error = open(&[("AIONDB_HA_NODE_ID", "0")]);
    assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("AIONDB_HA_NODE_ID: "), "{error}");
    assert_eq!(open(&[("AIONDB_HA_DATA_DIR", "/tmp\nAIONDB_HA_NODE_ID=1")]).kind(), ErrorKind::Invalid);
}
