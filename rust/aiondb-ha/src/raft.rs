use std::fs::{self, File};
use std::io::{ErrorKind as IoErrorKind, Write};
use std::path::{Path, PathBuf};

use crate::json::{self, Fields, Value};
use crate::{Error, ErrorKind, NodeId, RaftCommand};

const STATE: &str = "raft_state.json";
const LOG: &str = "raft_log.jsonl";

/// The role of a Raft node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum RaftRole {
    Follower,
    Candidate,
    Leader,
}

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftEntry {
    /// Its position. Positions have no gaps. The writes of a `KvBatch` share one.
    pub index: u64,
    /// The term in which a leader wrote it.
    pub term: u64,
    /// What it does when it is committed.
    pub command: RaftCommand,
}

/// The Raft state in a directory: term, vote and log. It reads the directories of AionDB and of this
/// library (`ha/node-N`). It has no connection to other nodes and takes part in nothing, so its role
/// is always that of a follower; a [`Node`](crate::Node) takes part in a cluster.
#[derive(Clone, Debug)]
pub struct RaftNode {
    id: NodeId,
    nodes: usize,
    term: u64,
    vote: Option<NodeId>,
    commit: u64,
    log: Vec<RaftEntry>,
}

impl RaftNode {
    /// Reads the state of node `id`, one of `nodes`, in `dir`, which must exist. In an empty directory it
    /// creates `raft_state.json` and `raft_log.jsonl`. It changes nothing in files that exist.
    pub fn open(id: NodeId, nodes: usize, dir: impl Into<PathBuf>) -> Result<Self, Error> {
        if id.get() == 0 || id.get() > nodes as u64 {
            return Err(Error::invalid(format!("there is no node {id} in a cluster of {nodes}")));
        }
        let dir = dir.into();
        let state = match read(&dir.join(STATE))? {
            Some(text) => json::parse(&text).map_err(|e| damaged(&dir.join(STATE), &e.to_string()))?,
            None => Value::Null,
        };
        let log = match read(&dir.join(LOG))? {
            Some(text) => parse_log(&text).map_err(|e| damaged(&dir.join(LOG), &e))?,
            None => Vec::new(),
        };
        if state == Value::Null && log.is_empty() {
            create(&dir, LOG, "")?;
            create(&dir, STATE, "{\n  \"current_term\": 0,\n  \"voted_for\": null,\n  \"commit_index\": 0\n}")?;
        }
        Ok(RaftNode {
            id,
            nodes,
            // AionDB's crate may leave a log without a state; the term is then at least that of the log.
            term: state.u64("current_term").max(log.last().map_or(0, |entry| entry.term)),
            vote: state["voted_for"].as_u64().map(NodeId::new),
            commit: state.u64("commit_index"),
            log,
        })
    }

    /// Returns this node.
    pub fn node_id(&self) -> NodeId {
        self.id
    }

    /// Returns `Follower`: a node without connections is nothing else.
    pub fn role(&self) -> RaftRole {
        RaftRole::Follower
    }

    /// Returns how many nodes are a majority.
    pub fn quorum(&self) -> usize {
        self.nodes / 2 + 1
    }

    /// Returns the highest term that the node has seen.
    pub fn current_term(&self) -> u64 {
        self.term
    }

    /// Returns the node that got the vote in the current term.
    pub fn voted_for(&self) -> Option<NodeId> {
        self.vote
    }

    /// Returns up to which index the log is known to be committed.
    pub fn commit_index(&self) -> u64 {
        self.commit
    }

    /// Returns the entries of `raft_log.jsonl`. It may begin after index 1. A `KvBatch` appears as one
    /// `KvWrite` for each of its keys, all with the index of the batch.
    pub fn entries(&self) -> &[RaftEntry] {
        &self.log
    }
}

fn failed(what: &str, path: &Path, error: &std::io::Error) -> Error {
    Error::new(ErrorKind::Failed, format!("{what} {}: {error}", path.display()))
}

fn damaged(path: &Path, why: &str) -> Error {
    Error::new(ErrorKind::Failed, format!("{}: {why}", path.display()))
}

/// Returns the text of a file, None if there is no file.
fn read(path: &Path) -> Result<Option<String>, Error> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == IoErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path, &error)),
    }
}

/// Creates a file that either has the whole text after a crash, or does not exist.
fn create(dir: &Path, name: &str, text: &str) -> Result<(), Error> {
    let (temporary, path) = (dir.join(format!("{name}.new")), dir.join(name));
    let write = || {
        let mut file = File::create(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &path)?;
        File::open(dir)?.sync_all()
    };
    write().map_err(|error| failed("create", &path, &error))
}

/// Reads the lines of a log. An incomplete last line is ignored: a crash interrupted that write, and
/// nobody relies on it.
fn parse_log(text: &str) -> Result<Vec<RaftEntry>, String> {
    let mut log: Vec<RaftEntry> = Vec::new();
    for (i, line) in text.split_inclusive('\n').enumerate() {
        let content = line.trim();
        if content.is_empty() {
            continue; // preallocated
        }
        let entries = match parse_line(content) {
            Ok(entries) => entries,
            Err(_) if !line.ends_with('\n') => break,
            Err(why) => return Err(format!("line {}: {why}", i + 1)),
        };
        if let (Some(last), Some(entry)) = (log.last(), entries.first())
            && (entry.index != last.index + 1 || entry.term < last.term)
        {
            return Err(format!(
                "line {}: entry {} of term {} follows entry {} of term {}",
                i + 1,
                entry.index,
                entry.term,
                last.index,
                last.term
            ));
        }
        log.extend(entries);
    }
    Ok(log)
}

fn parse_line(line: &str) -> Result<Vec<RaftEntry>, String> {
    if let Some((content, sum)) = line.rsplit_once(",\"crc\":\"")
        && format!("{:08x}\"}}", crc32c(content.as_bytes())) != sum
    {
        return Err("the checksum is wrong".to_owned());
    }
    let value = json::parse(line).map_err(|e| e.to_string())?;
    let number = |name: &str| value[name].as_u64().ok_or_else(|| format!("the field {name} is missing"));
    let commands = RaftCommand::all_from_value(&value["command"]).map_err(|e| e.to_string())?;
    let (index, term) = (number("index")?, number("term")?);
    Ok(commands.into_iter().map(|command| RaftEntry { index, term, command }).collect())
}

/// Returns the CRC-32C of data.
fn crc32c(data: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    !data.iter().fold(!0, |sum, &byte| {
        (0..8).fold(sum ^ u32::from(byte), |sum, _| if sum & 1 == 1 { sum >> 1 ^ POLYNOMIAL } else { sum >> 1 })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Dir(PathBuf);

    impl Dir {
        fn new(name: &str, files: &[(&str, &str)]) -> Dir {
            let dir = std::env::temp_dir().join(format!("aiondb-ha-raft-{name}-{}", std::process::id()));
            fs::create_dir_all(&dir).unwrap();
            for (name, text) in files {
                fs::write(dir.join(name), text).unwrap();
            }
            Dir(dir)
        }

        fn open(&self) -> Result<RaftNode, Error> {
            RaftNode::open(NodeId::new(1), 3, &self.0)
        }
    }

    impl Drop for Dir {
        fn drop(&mut self) {
            _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn state_of_the_original() {
        let log = include_str!("../../../jsonlstore/testdata/interop/full/raft_log.jsonl");
        let state = include_str!("../../../jsonlstore/testdata/interop/full/raft_state.json");
        let dir = Dir::new("full", &[(LOG, log), (STATE, state)]);
        let node = dir.open().unwrap();
        assert_eq!((node.current_term(), node.voted_for(), node.commit_index()), (3, Some(NodeId::new(2)), 16));
        assert_eq!((node.entries().len(), node.role(), node.quorum()), (17, RaftRole::Follower, 2));
        for (entry, line) in node.entries().iter().zip(log.lines()) {
            let (index, term, command) = (entry.index, entry.term, entry.command.to_json());
            assert_eq!(format!("{{\"index\":{index},\"term\":{term},\"command\":{command}}}"), line);
        }
    }

    #[test]
    fn the_writes_of_a_batch_share_its_index() {
        let text = r#"{"index":1,"term":1,"command":{"KvBatch":{"writes":"AWEAAf8B"}}}
            {"index":2,"term":1,"command":"Noop"}"#;
        let log = parse_log(text).unwrap();
        assert_eq!(log.iter().map(|entry| entry.index).collect::<Vec<_>>(), [1, 1, 2]);
        assert_eq!(log[0].command, RaftCommand::KvWrite { key: b"a".into(), value: None });
    }

    #[test]
    fn a_new_directory() {
        let dir = Dir::new("new", &[]);
        let node = dir.open().unwrap();
        assert_eq!((node.current_term(), node.voted_for(), node.entries().len()), (0, None, 0));
        assert!(dir.0.join(STATE).exists() && dir.0.join(LOG).exists());
        dir.open().unwrap();
        fs::remove_dir_all(&dir.0).unwrap();
        assert!(dir.open().is_err());
    }

    /// A line as this library writes it, with a checksum and room after it.
    #[test]
    fn checksums_and_incomplete_lines() {
        let line = r#"{"index":7,"term":2,"command":{"RemoveNode":{"node_id":3}}"#;
        let sealed = format!("{line},\"crc\":\"{:08x}\"}}\n", crc32c(line.as_bytes()));
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let room = " ".repeat(100);
        assert_eq!(parse_log(&format!("{sealed}{room}")).unwrap()[0].index, 7);
        assert_eq!(parse_log(&format!("{sealed}{{\"index\":8,\"te")).unwrap().len(), 1);
        for text in [
            sealed.replace("\"index\":7", "\"index\":8"),
            format!("{sealed}{{\"index\":8,\"te\n"),
            format!("{sealed}{{\"index\":9,\"term\":2,\"command\":\"Noop\"}}\n"),
            format!("{sealed}{{\"index\":8,\"term\":1,\"command\":\"Noop\"}}\n"),
        ] {
            assert!(parse_log(&text).is_err(), "{text}");
        }
        let without_state = Dir::new("trimmed", &[(LOG, &sealed)]);
        assert_eq!(without_state.open().unwrap().current_term(), 2);
        assert!(!without_state.0.join(STATE).exists());
    }
}
