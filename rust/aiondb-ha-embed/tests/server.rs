//! Runs mocks of AionDB's server against this crate.

#![deny(deprecated)] // as in a server that is built with -Dwarnings

mod mock;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use aiondb_ha_embed::NodeRole::{self, Primary, Replica};
use aiondb_ha_embed::{Epoch, HaMessage, NodeId};
use mock::{Network, Server};

fn await_that(what: &str, condition: impl Fn() -> bool) {
    let end = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < end, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Returns an address of which the port 1000 above is free. Both are below the ports of outgoing connections.
fn address(n: u16) -> String {
    let first = 12_000 + std::process::id() as u16 % 1000 * 17;
    let free = |port: &u16| {
        let own = ("127.0.0.1", port + 1000);
        TcpListener::bind(own).is_ok() && UdpSocket::bind(own).is_ok()
    };
    format!("127.0.0.1:{}", (first + n * 100..).find(free).unwrap())
}

/// Runs a test in a process and a working directory of its own, because the environment and the library belong to
/// a process. Its standard error must have the given text.
fn isolated(name: &str, says: &str, test: impl FnOnce()) {
    if std::env::var_os("EMBED_TEST_CHILD").is_some() {
        return test();
    }
    static PORTS: Mutex<()> = Mutex::new(());
    let _alone = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = std::env::temp_dir().join(format!("aiondb-ha-embed-{}-{name}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let out = std::process::Command::new(std::env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture"])
        .current_dir(&dir)
        .env_remove("AIONDB_STORAGE_DATA_DIR")
        .env("EMBED_TEST_CHILD", "1")
        .env("AIONDB_HA_CLUSTER_NODES", [0, 1, 2].map(address).join(","))
        .env("AIONDB_HA_AUTH_TOKEN", "0123456789abcdef0123456789abcdef")
        .output()
        .unwrap();
    _ = std::fs::remove_dir_all(dir);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success() && stderr.contains(says), "{stderr}");
}

const WARNING: &str = "AionDB's own replication, which loses data";

fn cluster(servers: [(u64, NodeRole, u64); 3], network: &Network) -> [Server; 3] {
    servers.map(|(id, role, lsn)| Server::start(id, role, lsn, network))
}

/// An empty server never becomes primary, because every quorum has a server that is not empty.
#[test]
fn three_servers() {
    isolated("three_servers", WARNING, || {
        let mut servers = cluster([(1, Replica, 0), (2, Replica, 500), (3, Replica, 500)], &Network::default());
        await_that("the empty server follows another one", || servers[0].state.follows.load(SeqCst) > 1);
        let first = servers[0].state.follows.load(SeqCst) as usize - 1;
        let second = 3 - first;
        servers[first].stop();
        await_that("the other one is primary", || servers[second].is_writable());
        await_that("the empty server follows it", || servers[0].state.follows.load(SeqCst) == second as u64 + 1);
        assert_eq!(servers[0].state.promotions.load(SeqCst), 0);
    });
}

#[test]
fn configured_primary() {
    isolated("configured_primary", WARNING, || {
        // The first election waits for a slow node only so long.
        std::env::set_var("AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS", "1000");
        std::env::set_var("AIONDB_HA_ELECTION_TIMEOUT_MS", "2400");
        let network = Network::default();
        let primary = Server::start(3, Primary, 500, &network);
        await_that("it has ticked", || primary.state.ticks.load(SeqCst) > 0);
        assert!(!primary.is_writable(), "it must start read-only");

        let mut empty = [1, 2].map(|id| Server::start(id, Replica, 0, &network));
        await_that("a server is elected", || primary.is_writable() || empty.iter().any(Server::is_writable));
        for server in &empty {
            assert_eq!(server.state.promotions.load(SeqCst), 0, "an empty replica has won");
            await_that("PromoteNotify has arrived", || server.state.messages.load(SeqCst) > 0);
            assert_eq!(*server.state.errors.lock().unwrap(), [""; 0]);
        }

        empty.iter_mut().for_each(Server::stop);
        await_that("the primary is read-only without a majority", || !primary.is_writable());

        network[2].lock().unwrap().push(HaMessage::DemoteRequest { epoch: Epoch::new(1), target_id: NodeId::new(3) });
        await_that("a foreign HA is reported", || primary.state.errors.lock().unwrap().concat().contains("own HA"));
    });
}

#[test]
fn without_the_library() {
    isolated("without_the_library", WARNING, || {
        std::env::set_var("AIONDB_HA_LIBRARY", "./missing.so");
        let server = Server::start(1, Primary, 500, &Network::default());
        await_that("the cause is reported", || server.state.errors.lock().unwrap().concat().contains("missing.so"));
        assert!(!server.is_writable());
        let then = server.state.ticks.load(SeqCst);
        await_that("it has ticked ten more times", || server.state.ticks.load(SeqCst) > then + 10);
        assert_eq!(server.state.errors.lock().unwrap().len(), 1);
    });
}

/// A node whose state directory is gone cannot store the term of the next election.
#[test]
fn node_fails() {
    isolated("node_fails", WARNING, || {
        let mut servers = cluster([(1, Replica, 500), (2, Replica, 500), (3, Replica, 500)], &Network::default());
        await_that("there is a primary", || servers.iter().any(Server::is_writable));
        let primary = servers.iter().position(Server::is_writable).unwrap();
        let other = (primary + 1) % 3;
        std::fs::rename(format!("data/aiondb/aiondb-ha/ha/node-{}", other + 1), "gone").unwrap();
        servers[primary].stop();
        let errors = &servers[other].state.errors;
        await_that("the cause is reported", || errors.lock().unwrap().concat().contains("this node has failed"));
        assert!(!servers[other].is_writable());
    });
}

#[test]
fn api_and_default_directory() {
    isolated("api_and_default_directory", WARNING, || {
        let api = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        std::env::set_var("AIONDB_HA_API_ADDR", api.to_string());
        let _server = Server::start(1, Replica, 0, &Network::default());
        await_that("the API listens", || TcpStream::connect(api).is_ok());
        let (mut stream, mut answer) = (TcpStream::connect(api).unwrap(), String::new());
        write!(stream, "GET /v1/status HTTP/1.0\r\nHost: {api}\r\n\r\n").unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains("\"epoch\""), "{answer}");
        assert!(Path::new("data/aiondb/aiondb-ha/ha/node-1").is_dir() && !Path::new("aiondb-ha").exists());
    });
}

#[test]
fn state_in_the_working_directory_is_kept() {
    isolated("state_in_the_working_directory_is_kept", "move it to", || {
        std::fs::create_dir_all("aiondb-ha/ha/node-1").unwrap();
        Server::start(1, Replica, 0, &Network::default()).stop();
        assert!(Path::new("aiondb-ha/ha/node-1/raft_log.jsonl").exists() && !Path::new("data").exists());
    });
}
