use crate::batch::base64;
use crate::json::{self, Fields, Value};
use crate::{Epoch, Error, NodeId, NodeRole, Position};

/// Returns the node in a field, None for 0.
fn node(value: &Value, name: &str) -> Option<NodeId> {
    Some(value.u64(name)).filter(|&id| id != 0).map(NodeId::new)
}

fn role(value: &Value) -> NodeRole {
    match value["role"].as_str() {
        Some("primary") => NodeRole::Primary,
        Some("replica") => NodeRole::Replica,
        _ => NodeRole::Standalone,
    }
}

/// What a node knows about itself and its cluster.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// This node.
    pub node_id: NodeId,
    /// The role of its database.
    pub role: NodeRole,
    /// The state of the failover state machine, such as `MonitoringPrimary`.
    pub state: String,
    /// The epoch of the current primary; 0 before the first.
    pub epoch: Epoch,
    /// The highest epoch that this node has promised to respect.
    pub floor: Epoch,
    /// The Raft leader, if it is known.
    pub leader: Option<NodeId>,
    /// The primary, if it is known.
    pub primary: Option<NodeId>,
    /// The address of the primary's database.
    pub primary_address: String,
    /// The end of this node's WAL.
    pub position: Position,
    /// The voters of the cluster.
    pub quorum: Quorum,
    /// Why there is no primary, or why this node cannot become primary; empty if neither.
    pub blocked: String,
    /// Why this node has stopped applying commands; empty if it has not.
    pub halted: String,
    /// Things that work but need attention.
    pub warnings: Vec<String>,
    /// All known nodes, by ID.
    pub nodes: Vec<NodeInfo>,
    /// The whole answer in JSON, with the fields of `GET /v1/status` and `GET /v1/nodes`.
    pub json: String,
}

impl Status {
    pub(crate) fn parse(text: String) -> Result<Self, Error> {
        let value = json::parse(&text)?;
        let (position, quorum) = (&value["position"], &value["quorum"]);
        Ok(Status {
            node_id: NodeId::new(value.u64("node_id")),
            role: role(&value),
            state: value.text("state"),
            epoch: Epoch::new(value.u64("epoch")),
            floor: Epoch::new(value.u64("floor")),
            leader: node(&value, "leader"),
            primary: node(&value, "primary"),
            primary_address: value.text("primary_address"),
            position: Position { timeline: Epoch::new(position.u64("timeline")), lsn: position.u64("lsn") },
            quorum: Quorum {
                voters: quorum.u64("voters"),
                needed: quorum.u64("needed"),
                reachable: quorum.u64("reachable"),
                confirmed: quorum.bool("confirmed"),
            },
            blocked: value.text("blocked"),
            halted: value.text("halted"),
            warnings: value.list("warnings").iter().filter_map(|w| w.as_str().map(str::to_owned)).collect(),
            nodes: value.list("nodes").iter().map(NodeInfo::from_value).collect(),
            json: text,
        })
    }
}

/// Counts the voters of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quorum {
    /// All voters.
    pub voters: u64,
    /// How many of them are a quorum.
    pub needed: u64,
    /// How many answer, this node included.
    pub reachable: u64,
    /// True on a primary that has all earlier writes on a quorum.
    pub confirmed: bool,
}

/// What a node knows about another, or about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeInfo {
    /// The node.
    pub node_id: NodeId,
    /// The address of its HA port.
    pub address: String,
    /// The address of its database.
    pub database_address: String,
    /// Whether it answers.
    pub alive: bool,
    /// The role of its database.
    pub role: NodeRole,
    /// The end of its WAL.
    pub lsn: u64,
    /// How many LSNs it is behind the primary, if that is known.
    pub lag: Option<u64>,
    /// Whether it is the primary.
    pub primary: bool,
    /// Whether it is the Raft leader.
    pub leader: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it is a voter without data.
    pub witness: bool,
    /// Whether an operator keeps it from becoming primary.
    pub maintenance: bool,
}

impl NodeInfo {
    fn from_value(value: &Value) -> Self {
        NodeInfo {
            node_id: NodeId::new(value.u64("node_id")),
            address: value.text("address"),
            database_address: value.text("database_address"),
            alive: value.bool("alive"),
            role: role(value),
            lsn: value.u64("lsn"),
            lag: value["lag"].as_u64(),
            primary: value.bool("primary"),
            leader: value.bool("leader"),
            voter: value.bool("voter"),
            witness: value.bool("witness"),
            maintenance: value.bool("maintenance"),
        }
    }
}

/// Something that happened on a node, and why.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Event {
    /// Counts from 1 without gaps since the start of the node.
    pub seq: u64,
    /// When, by the wall clock, as in RFC 3339.
    pub at: String,
    /// What, such as `ElectionWon`.
    pub event: String,
    /// The epoch that it belongs to; 0: none.
    pub epoch: Epoch,
    /// The node that it is about, if that is another one.
    pub node: Option<NodeId>,
    /// A sentence for people.
    pub detail: String,
    /// The time since the failover began that the event belongs to, in ms.
    pub since_ms: f64,
}

impl Event {
    pub(crate) fn from_value(value: &Value) -> Self {
        Event {
            seq: value.u64("seq"),
            at: value.text("at"),
            event: value.text("event"),
            epoch: Epoch::new(value.u64("epoch")),
            node: node(value, "node"),
            detail: value.text("detail"),
            since_ms: value.f64("since_ms"),
        }
    }
}

/// The result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The Raft index of the command.
    pub index: u64,
    /// False if the state was as requested already.
    pub changed: bool,
}

impl Outcome {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let value = json::parse(text)?;
        Ok(Outcome { index: value.u64("index"), changed: value.bool("changed") })
    }
}

/// A registered node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node.
    pub node_id: NodeId,
    /// The address of its database.
    pub address: String,
}

impl Member {
    pub(crate) fn from_value(value: &Value) -> Self {
        Member { node_id: NodeId::new(value.u64("node_id")), address: value.text("address") }
    }
}

/// A shard of a table and its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The table.
    pub table_id: u64,
    /// The shard.
    pub shard_id: u32,
    /// The owner.
    pub node_id: NodeId,
}

impl Shard {
    pub(crate) fn from_value(value: &Value) -> Self {
        Shard {
            table_id: value.u64("table_id"),
            shard_id: value.u64("shard_id") as u32,
            node_id: NodeId::new(value.u64("node_id")),
        }
    }
}

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
    /// The Raft index of its last change.
    pub revision: u64,
}

impl Entry {
    pub(crate) fn from_value(value: &Value) -> Result<Self, Error> {
        let bytes = |name: &str| match value[name].as_str() {
            Some(text) => Ok(text.as_bytes().to_owned()),
            None => base64(&value.text(&format!("{name}_base64"))).ok_or_else(|| Error::invalid("invalid base64")),
        };
        Ok(Entry { key: bytes("key")?, value: bytes("value")?, revision: value.u64("revision") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_text_and_of_other_bytes() {
        let read = |text| Entry::from_value(&json::parse(text).unwrap());
        let text = read(r#"{"key":"a","value":"","revision":7}"#).unwrap();
        assert_eq!(text, Entry { key: b"a".into(), value: vec![], revision: 7 });
        let bytes = read(r#"{"key_base64":"/wD+","value_base64":"//8=","revision":8}"#).unwrap();
        assert_eq!(bytes, Entry { key: vec![255, 0, 254], value: vec![255, 255], revision: 8 });
        assert!(read(r#"{"key_base64":"?","value":""}"#).is_err());
    }
}
