//! High availability for a database server: this crate runs a node of an aiondb-ha cluster in the
//! server's process. The node decides which server is primary, and proves it before each answer.
//!
//! The server implements [`Database`] and calls [`Node::open`]. This one has no data:
//!
//! ```
//! use std::sync::{Arc, Mutex};
//! use std::time::Duration;
//!
//! use aiondb_ha::{Call, Database, Demotion, Epoch, Failure, Node, Position, Promotion, RaftCommand, Read};
//!
//! #[derive(Default)]
//! struct Server {
//!     primary: Mutex<Option<Promotion>>, // None: a replica
//! }
//!
//! impl Server {
//!     fn write(&self) -> Result<(), Failure> {
//!         let promotion = self.primary.lock().unwrap().clone().ok_or("not primary")?;
//!         // Here the record is flushed, and promotion.quorum.copies nodes confirm it.
//!         promotion.check()?; // last, right before the acknowledgement leaves
//!         Ok(())
//!     }
//! }
//!
//! impl Database for Server {
//!     fn position(&self, _: &Call<'_>) -> Result<Position, Failure> {
//!         Ok(Position::default()) // how far the WAL is flushed
//!     }
//!     fn fence(&self, _: &Call<'_>, epoch: Epoch) -> Result<(), Failure> {
//!         // Ends the stream from a primary of a lower epoch, and waits for its last record.
//!         let mut primary = self.primary.lock().unwrap();
//!         if primary.as_ref().is_some_and(|p| p.epoch < epoch) {
//!             *primary = None;
//!         }
//!         Ok(())
//!     }
//!     fn promote(&self, _: &Call<'_>, promotion: Promotion) -> Result<(), Failure> {
//!         *self.primary.lock().unwrap() = Some(promotion);
//!         Ok(())
//!     }
//!     fn demote(&self, _: &Call<'_>, _follow: Demotion) -> Result<(), Failure> {
//!         *self.primary.lock().unwrap() = None;
//!         Ok(())
//!     }
//! }
//!
//! # let dir = std::env::temp_dir().join(format!("aiondb-ha-doc-{}", std::process::id()));
//! # let free = |port: &u16| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok();
//! # let port = (20_000 + std::process::id() as u16 % 10_000..).find(free).unwrap();
//! let server = Arc::new(Server::default());
//! let node = Node::open(
//!     [
//!         ("AIONDB_HA_NODE_ID", "1"),
//!         ("AIONDB_HA_CLUSTER_NODES", &format!("127.0.0.1:{port}")), // of all nodes
//!         ("AIONDB_HA_AUTH_TOKEN", "the same 32 random bytes on all nodes"),
//!         ("AIONDB_HA_DATA_DIR", dir.to_str().unwrap()),
//!     ],
//!     server.clone(),
//! )?;
//! while server.write().is_err() {
//!     std::thread::sleep(Duration::from_millis(10)); // a real client asks for the primary
//! }
//!
//! let limit = Duration::from_secs(10);
//! node.propose(&RaftCommand::UpdateConfig { key: "color".into(), value: "blue".into() }, limit)?;
//! assert_eq!(node.settings(Read::Current(limit))?, [("color".into(), "blue".into())]);
//! println!("{:?}", node.status()?.primary);
//! node.close()?;
//! # std::fs::remove_dir_all(dir)?;
//! # Ok::<(), Failure>(())
//! ```
//!
//! `docs/library/linking.md` in the repository shows the whole way, including what the server itself must do.
//! AionDB's own server needs only [`aiondb::enter`].
//!
//! # The library
//!
//! The crate uses only `std` and has no build script. [`Node::open`] loads `libaiondb_ha.so`, which `make lib`
//! builds. A server without HA never loads it. It needs 64-bit Linux with glibc.
//!
//! # In an async server
//!
//! Callbacks run on threads of the library, never on those of the runtime, and may block. So they can wait for
//! asynchronous code with a [`Handle`](https://docs.rs/tokio/latest/tokio/runtime/struct.Handle.html):
//!
//! ```ignore
//! fn demote(&self, call: &Call<'_>, follow: Demotion) -> Result<(), Failure> {
//!     let limit = call.remaining().unwrap_or(Duration::MAX);
//!     self.runtime.block_on(async { // a tokio::runtime::Handle
//!         tokio::time::timeout(limit, self.replication.follow(follow)).await?
//!     })
//! }
//! ```
//!
//! The methods of [`Node`] block. Call them, and drop the node, in `tokio::task::spawn_blocking`.
//! [`Promotion::check`] never blocks, so any task may call it.
//!
//! # The names of AionDB's own crate
//!
//! [`HaMessage`] with its HMAC frames, [`HealthMonitor`], [`RaftNode`] and others are there for programs that use
//! them, such as tools that read AionDB's files. A [`Node`] needs none of them.

/// The examples of AionDB's own crate.
#[cfg(doctest)]
#[doc = include_str!("../testdata/examples.md")]
struct Examples;

pub mod aiondb;
mod batch;
mod command;
mod database;
mod error;
mod health;
mod hmac;
mod json;
pub mod lease;
mod node;
mod protocol;
mod raft;
mod state;
mod sys;

pub use command::RaftCommand;
pub use database::{
    common_prefix, Call, Database, Demotion, Failure, Level, Position, Promotion, Segment, WriteQuorum, WriteStopper,
    WriteWatcher,
};
pub use error::{Error, ErrorKind};
pub use health::{FailoverEvent, HealthMonitor, PrimaryHealthStatus};
pub use hmac::{compute_hmac, verify_hmac};
pub use node::{Node, Read};
pub use protocol::{decode_authenticated, encode_authenticated, Epoch, HaMessage, NodeId, NodeRole};
pub use raft::{RaftEntry, RaftNode, RaftRole};
pub use state::{Entry, Event, Member, NodeInfo, Outcome, Quorum, Shard, Status};
