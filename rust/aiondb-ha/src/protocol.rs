use std::fmt;

use crate::{compute_hmac, verify_hmac, Error};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(u64);

        impl $name {
            /// Returns the value for a number.
            pub const fn new(number: u64) -> Self {
                $name(number)
            }

            /// Returns the number.
            pub const fn get(self) -> u64 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A node of the cluster: its position in the list of nodes, counted from 1.
    NodeId
}
number! {
    /// The term of office of a primary. Epochs only increase, and each has at most one primary.
    Epoch
}

/// The role of a node's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NodeRole {
    /// It neither sends nor receives WAL.
    Standalone,
    /// It accepts writes and sends WAL.
    Primary,
    /// It receives WAL.
    Replica,
}

/// A message of AionDB's HA protocol.
///
/// The nodes of this library talk in a protocol of their own. These messages are for programs that
/// talk to nodes of AionDB's own HA.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // the names of the fields say it
pub enum HaMessage {
    /// Reports the state of a node.
    Heartbeat { epoch: Epoch, node_id: NodeId, wal_lsn: u64, role: NodeRole, timestamp_us: u64 },
    /// Answers a heartbeat.
    HeartbeatAck { epoch: Epoch, node_id: NodeId, wal_lsn: u64 },
    /// Asks for a vote.
    VoteRequest { epoch: Epoch, candidate_id: NodeId, last_lsn: u64 },
    /// Answers a request for a vote.
    VoteResponse { epoch: Epoch, voter_id: NodeId, granted: bool, voter_lsn: u64 },
    /// Announces a primary and the address of its database.
    PromoteNotify { epoch: Epoch, new_primary_id: NodeId, new_primary_addr: String },
    /// Tells a node that an epoch has started with another primary.
    DemoteRequest { epoch: Epoch, target_id: NodeId },
    /// A Raft request as JSON.
    AppendEntries { payload: Vec<u8> },
    /// The answer to a Raft request as JSON.
    AppendEntriesResponse { payload: Vec<u8> },
}

const HMAC_SIZE: usize = 32;
const HEADER_SIZE: usize = 5; // tag and length of the payload
const MAX_ADDRESS: usize = 512;
const MAX_RAFT_PAYLOAD: usize = 1 << 20;

/// Returns a message as a frame: its HMAC, then tag, length and payload.
///
/// ```
/// use aiondb_ha::{decode_authenticated, encode_authenticated, Epoch, HaMessage, NodeId};
///
/// let secret = [7; 32];
/// let message = HaMessage::DemoteRequest { epoch: Epoch::new(3), target_id: NodeId::new(2) };
/// let frame = encode_authenticated(&message, &secret)?;
/// assert_eq!(decode_authenticated(&frame, &secret)?, message);
/// # Ok::<(), aiondb_ha::Error>(())
/// ```
pub fn encode_authenticated(message: &HaMessage, secret: &[u8]) -> Result<Vec<u8>, Error> {
    let (tag, payload) = encode_payload(message);
    decode_payload(tag, &payload)?; // what nobody could read is not sent
    let mut frame = vec![0; HMAC_SIZE];
    frame.push(tag);
    frame.extend((payload.len() as u32).to_le_bytes());
    frame.extend(payload);
    let mac = compute_hmac(secret, &frame[HMAC_SIZE..])?;
    frame[..HMAC_SIZE].copy_from_slice(&mac);
    Ok(frame)
}

/// Reads exactly one frame. It checks the HMAC before anything else.
pub fn decode_authenticated(frame: &[u8], secret: &[u8]) -> Result<HaMessage, Error> {
    if frame.len() < HMAC_SIZE + HEADER_SIZE {
        return Err(Error::invalid(format!("{} bytes are too few for a frame", frame.len())));
    }
    let (mac, message) = frame.split_at(HMAC_SIZE);
    verify_hmac(secret, message, mac)?;
    let (header, payload) = message.split_at(HEADER_SIZE);
    let announced = u32::from_le_bytes([header[1], header[2], header[3], header[4]]) as usize;
    if announced != payload.len() {
        let there = payload.len();
        return Err(Error::invalid(format!(
            "the header announces {announced} bytes of payload, but there are {there}"
        )));
    }
    decode_payload(header[0], payload)
}

fn encode_payload(message: &HaMessage) -> (u8, Vec<u8>) {
    let words = |words: &[u64]| words.iter().flat_map(|w| w.to_le_bytes()).collect::<Vec<u8>>();
    match message {
        HaMessage::Heartbeat { epoch, node_id, wal_lsn, role, timestamp_us } => {
            let mut payload = words(&[epoch.0, node_id.0, *wal_lsn]);
            payload.push(*role as u8);
            payload.extend(timestamp_us.to_le_bytes());
            (0x10, payload)
        }
        HaMessage::HeartbeatAck { epoch, node_id, wal_lsn } => (0x11, words(&[epoch.0, node_id.0, *wal_lsn])),
        HaMessage::VoteRequest { epoch, candidate_id, last_lsn } => {
            (0x12, words(&[epoch.0, candidate_id.0, *last_lsn]))
        }
        HaMessage::VoteResponse { epoch, voter_id, granted, voter_lsn } => {
            let mut payload = words(&[epoch.0, voter_id.0]);
            payload.push(u8::from(*granted));
            payload.extend(voter_lsn.to_le_bytes());
            (0x13, payload)
        }
        HaMessage::PromoteNotify { epoch, new_primary_id, new_primary_addr } => {
            let mut payload = words(&[epoch.0, new_primary_id.0]);
            payload.extend((new_primary_addr.len() as u32).to_le_bytes());
            payload.extend(new_primary_addr.bytes());
            (0x14, payload)
        }
        HaMessage::DemoteRequest { epoch, target_id } => (0x15, words(&[epoch.0, target_id.0])),
        HaMessage::AppendEntries { payload } => (0x16, payload.clone()),
        HaMessage::AppendEntriesResponse { payload } => (0x17, payload.clone()),
    }
}

/// Consumes the fields of a payload.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self, size: usize) -> Result<&'a [u8], Error> {
        if self.0.len() < size {
            return Err(Error::invalid("the payload of the message is too short"));
        }
        let (field, rest) = self.0.split_at(size);
        self.0 = rest;
        Ok(field)
    }

    /// Reads a number of size bytes, at most 8.
    fn number(&mut self, size: usize) -> Result<u64, Error> {
        Ok(self.bytes(size)?.iter().rev().fold(0, |n, &byte| n << 8 | u64::from(byte)))
    }

    fn epoch(&mut self) -> Result<Epoch, Error> {
        self.number(8).map(Epoch)
    }

    fn node(&mut self) -> Result<NodeId, Error> {
        self.number(8).map(NodeId)
    }
}

fn decode_payload(tag: u8, payload: &[u8]) -> Result<HaMessage, Error> {
    let mut p = Fields(payload);
    let message = match tag {
        0x10 => HaMessage::Heartbeat {
            epoch: p.epoch()?,
            node_id: p.node()?,
            wal_lsn: p.number(8)?,
            role: match p.number(1)? {
                0 => NodeRole::Standalone,
                1 => NodeRole::Primary,
                2 => NodeRole::Replica,
                role => return Err(Error::invalid(format!("heartbeat with unknown role {role}"))),
            },
            timestamp_us: p.number(8)?,
        },
        0x11 => HaMessage::HeartbeatAck { epoch: p.epoch()?, node_id: p.node()?, wal_lsn: p.number(8)? },
        0x12 => HaMessage::VoteRequest { epoch: p.epoch()?, candidate_id: p.node()?, last_lsn: p.number(8)? },
        0x13 => HaMessage::VoteResponse {
            epoch: p.epoch()?,
            voter_id: p.node()?,
            granted: match p.number(1)? {
                0 => false,
                1 => true,
                flag => return Err(Error::invalid(format!("vote response with granted flag {flag}, want 0 or 1"))),
            },
            voter_lsn: p.number(8)?,
        },
        0x14 => {
            let (epoch, new_primary_id, size) = (p.epoch()?, p.node()?, p.number(4)? as usize);
            if size > MAX_ADDRESS {
                return Err(Error::invalid(format!("an address of {size} bytes, at most {MAX_ADDRESS} are possible")));
            }
            let address = std::str::from_utf8(p.bytes(size)?);
            let new_primary_addr = address.map_err(|_| Error::invalid("an address that is not UTF-8"))?.to_owned();
            HaMessage::PromoteNotify { epoch, new_primary_id, new_primary_addr }
        }
        0x15 => HaMessage::DemoteRequest { epoch: p.epoch()?, target_id: p.node()? },
        0x16 | 0x17 if payload.len() > MAX_RAFT_PAYLOAD => {
            return Err(Error::invalid(format!("a payload of {} bytes is too long", payload.len())));
        }
        0x16 => HaMessage::AppendEntries { payload: p.bytes(payload.len())?.to_vec() },
        0x17 => HaMessage::AppendEntriesResponse { payload: p.bytes(payload.len())?.to_vec() },
        _ => return Err(Error::invalid(format!("unknown tag {tag:#04x}"))),
    };
    if !p.0.is_empty() {
        return Err(Error::invalid(format!("{} bytes after the last field of the message", p.0.len())));
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{self, Fields, Value};

    fn unhex(value: &Value) -> Vec<u8> {
        let text = value.as_str().unwrap();
        (0..text.len()).step_by(2).map(|i| u8::from_str_radix(&text[i..i + 2], 16).unwrap()).collect()
    }

    /// Returns the message that a vector describes.
    fn described(m: &Value) -> HaMessage {
        let (epoch, id) = (Epoch(m.u64("epoch")), |name| NodeId(m.u64(name)));
        let payload = || m.text("payload_utf8").into_bytes();
        match m.text("type").as_str() {
            "Heartbeat" => HaMessage::Heartbeat {
                epoch,
                node_id: id("node_id"),
                wal_lsn: m.u64("wal_lsn"),
                role: match m.text("role").as_str() {
                    "primary" => NodeRole::Primary,
                    "replica" => NodeRole::Replica,
                    _ => NodeRole::Standalone,
                },
                timestamp_us: m.u64("timestamp_us"),
            },
            "HeartbeatAck" => HaMessage::HeartbeatAck { epoch, node_id: id("node_id"), wal_lsn: m.u64("wal_lsn") },
            "VoteRequest" => {
                HaMessage::VoteRequest { epoch, candidate_id: id("candidate_id"), last_lsn: m.u64("last_lsn") }
            }
            "VoteResponse" => HaMessage::VoteResponse {
                epoch,
                voter_id: id("voter_id"),
                granted: m.bool("granted"),
                voter_lsn: m.u64("voter_lsn"),
            },
            "PromoteNotify" => HaMessage::PromoteNotify {
                epoch,
                new_primary_id: id("new_primary_id"),
                new_primary_addr: m.text("new_primary_addr"),
            },
            "DemoteRequest" => HaMessage::DemoteRequest { epoch, target_id: id("target_id") },
            "AppendEntries" => HaMessage::AppendEntries { payload: payload() },
            "AppendEntriesResponse" => HaMessage::AppendEntriesResponse { payload: payload() },
            other => panic!("unknown type {other}"),
        }
    }

    /// Frames that the original crate has written are read and written byte for byte.
    #[test]
    fn frames_of_the_original() {
        let vectors = include_str!("../../../protocol/testdata/interop/frames.jsonl");
        assert!(vectors.lines().count() > 10);
        for line in vectors.lines() {
            let vector = json::parse(line).unwrap();
            let (frame, secret) = (unhex(&vector["frame_hex"]), unhex(&vector["secret_hex"]));
            let message = described(&vector["message"]);
            assert_eq!(decode_authenticated(&frame, &secret).unwrap(), message);
            assert_eq!(encode_authenticated(&message, &secret).unwrap(), frame);
        }
    }

    #[test]
    fn hostile_frames() {
        let vectors = include_str!("../../../protocol/testdata/interop/frames_hostile.jsonl");
        assert!(vectors.lines().count() > 10);
        for line in vectors.lines() {
            let vector = json::parse(line).unwrap();
            let (frame, secret) = (unhex(&vector["frame_hex"]), unhex(&vector["secret_hex"]));
            assert!(decode_authenticated(&frame, &secret).is_err(), "{}", vector.text("case"));
        }
    }

    #[test]
    fn what_nobody_could_read_is_not_sent() {
        let long = HaMessage::PromoteNotify {
            epoch: Epoch(1),
            new_primary_id: NodeId(1),
            new_primary_addr: "a".repeat(MAX_ADDRESS + 1),
        };
        assert!(encode_authenticated(&long, &[7; 32]).is_err());
        let large = HaMessage::AppendEntries { payload: vec![b' '; MAX_RAFT_PAYLOAD + 1] };
        assert!(encode_authenticated(&large, &[7; 32]).is_err());
    }
}
