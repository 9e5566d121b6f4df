use serde_json::json;

use crate::json::{self, Value};
use crate::{batch, Error, NodeId};

/// A command for the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftCommand {
    /// Changes nothing.
    Noop,
    /// Registers a node and the address of its database.
    AddNode {
        /// The node.
        node_id: NodeId,
        /// Its address, 1 to 512 bytes.
        address: String,
    },
    /// Removes a node that is not a voter, and its shard assignments.
    RemoveNode {
        /// The node.
        node_id: NodeId,
    },
    /// Assigns a shard of a table to a node.
    AssignShard {
        /// The table.
        table_id: u64,
        /// The shard.
        shard_id: u32,
        /// The new owner.
        node_id: NodeId,
    },
    /// Moves a shard from its owner to another node.
    TransferShard {
        /// The table.
        table_id: u64,
        /// The shard.
        shard_id: u32,
        /// The owner. If another node owns the shard, the command is refused.
        from_node: NodeId,
        /// The new owner.
        to_node: NodeId,
    },
    /// Sets a setting of the cluster.
    UpdateConfig {
        /// The name.
        key: String,
        /// The value.
        value: String,
    },
    /// Writes a key, or deletes it.
    KvWrite {
        /// The key.
        key: Vec<u8>,
        /// The value; `None` deletes the key.
        value: Option<Vec<u8>>,
    },
}

impl RaftCommand {
    /// Returns the command as it is in `raft_log.jsonl`.
    ///
    /// ```
    /// use aiondb_ha::{NodeId, RaftCommand};
    ///
    /// let command = RaftCommand::RemoveNode { node_id: NodeId::new(4) };
    /// assert_eq!(command.to_json(), r#"{"RemoveNode":{"node_id":4}}"#);
    /// ```
    pub fn to_json(&self) -> String {
        // The order of the fields is part of the encoding, and a Value does not keep it.
        let (name, fields) = match self {
            Self::Noop => return r#""Noop""#.to_owned(),
            Self::AddNode { node_id, address } => {
                ("AddNode", format!(r#""node_id":{node_id},"address":{}"#, json!(address)))
            }
            Self::RemoveNode { node_id } => ("RemoveNode", format!(r#""node_id":{node_id}"#)),
            Self::AssignShard { table_id, shard_id, node_id } => {
                ("AssignShard", format!(r#""table_id":{table_id},"shard_id":{shard_id},"node_id":{node_id}"#))
            }
            Self::TransferShard { table_id, shard_id, from_node, to_node } => (
                "TransferShard",
                format!(r#""table_id":{table_id},"shard_id":{shard_id},"from_node":{from_node},"to_node":{to_node}"#),
            ),
            Self::UpdateConfig { key, value } => {
                ("UpdateConfig", format!(r#""key":{},"value":{}"#, json!(key), json!(value)))
            }
            Self::KvWrite { key, value } => ("KvWrite", format!(r#""key":{},"value":{}"#, json!(key), json!(value))),
        };
        format!(r#"{{"{name}":{{{fields}}}}}"#)
    }

    /// Reads a command as it is in `raft_log.jsonl`.
    pub fn from_json(text: &str) -> Result<Self, Error> {
        Self::from_value(&json::parse(text)?)
    }

    /// Reads a command like [`from_json`](Self::from_json), and also a `KvBatch`, which gives a `KvWrite` for
    /// each of its keys.
    ///
    /// ```
    /// use aiondb_ha::RaftCommand;
    ///
    /// let writes = RaftCommand::all_from_json(r#"{"KvBatch":{"writes":"AWsCdg=="}}"#).unwrap();
    /// assert_eq!(writes, [RaftCommand::KvWrite { key: b"k".into(), value: Some(b"v".into()) }]);
    /// ```
    pub fn all_from_json(text: &str) -> Result<Vec<Self>, Error> {
        Self::all_from_value(&json::parse(text)?)
    }

    // KvBatch is no variant, because one more would break every `match` of the enum in other programs.
    pub(crate) fn all_from_value(value: &Value) -> Result<Vec<Self>, Error> {
        match only_field(value) {
            Some(("KvBatch", fields)) => {
                let writes = fields["writes"].as_str().and_then(batch::writes);
                writes.ok_or_else(|| Error::invalid("KvBatch: the field writes is missing or wrong"))
            }
            _ => Ok(vec![Self::from_value(value)?]),
        }
    }

    pub(crate) fn from_value(value: &Value) -> Result<Self, Error> {
        if value == "Noop" {
            return Ok(RaftCommand::Noop);
        }
        let (name, fields) = only_field(value).ok_or_else(|| Error::invalid("this is not a command"))?;
        let missing = |field: &str| Error::invalid(format!("{name}: the field {field} is missing or wrong"));
        let number = |field: &str| fields[field].as_u64().ok_or_else(|| missing(field));
        let node = |field: &str| number(field).map(NodeId::new);
        let shard = || u32::try_from(number("shard_id")?).map_err(|_| missing("shard_id"));
        let text = |field: &str| fields[field].as_str().map(str::to_owned).ok_or_else(|| missing(field));
        let bytes = |field: &str| {
            let list = fields[field].as_array().ok_or_else(|| missing(field))?;
            let byte = |v: &Value| v.as_u64().and_then(|n| u8::try_from(n).ok());
            list.iter().map(byte).collect::<Option<Vec<u8>>>().ok_or_else(|| missing(field))
        };
        Ok(match name {
            "AddNode" => RaftCommand::AddNode { node_id: node("node_id")?, address: text("address")? },
            "RemoveNode" => RaftCommand::RemoveNode { node_id: node("node_id")? },
            "AssignShard" => RaftCommand::AssignShard {
                table_id: number("table_id")?,
                shard_id: shard()?,
                node_id: node("node_id")?,
            },
            "TransferShard" => RaftCommand::TransferShard {
                table_id: number("table_id")?,
                shard_id: shard()?,
                from_node: node("from_node")?,
                to_node: node("to_node")?,
            },
            "UpdateConfig" => RaftCommand::UpdateConfig { key: text("key")?, value: text("value")? },
            "KvWrite" => RaftCommand::KvWrite {
                key: bytes("key")?,
                value: if fields["value"].is_null() { None } else { Some(bytes("value")?) },
            },
            "KvBatch" => return Err(Error::invalid("a KvBatch is several commands: read it with all_from_json")),
            _ => return Err(Error::invalid(format!("there is no command {name}"))),
        })
    }
}

fn only_field(value: &Value) -> Option<(&str, &Value)> {
    let (name, value) = value.as_object().filter(|object| object.len() == 1)?.iter().next()?;
    Some((name, value))
}
