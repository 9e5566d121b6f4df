//! The settings of a node, from the flags and the environment of its server.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use node::Failure;

/// How far the port of a node is above the HA port of its server.
const PORT_OFFSET: u16 = 1000;

/// Settings that the node takes from the environment, as the server does.
const PASSED: [&str; 7] = [
    "AIONDB_HA_AUTH_TOKEN",
    "AIONDB_HA_AUTH_TOKEN_FILE",
    "AIONDB_HA_ELECTION_TIMEOUT_MS",
    "AIONDB_HA_HEALTH_CHECK_INTERVAL_MS",
    "AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS",
    "AIONDB_HA_LOG_LEVEL",
    "AIONDB_HA_MAX_FAILOVER_LAG",
];

/// The prefix of the settings of the HTTP API: its address, tokens and TLS.
const API_PREFIX: &str = "AIONDB_HA_API_";

/// The data directory of a server with neither the flag nor the variable.
const DEFAULT_DATA_DIR: &str = "data/aiondb";

/// Returns the directory of a node, below the data directory of its server.
pub(crate) fn state_dir(id: u64) -> PathBuf {
    let variable = std::env::var_os("AIONDB_STORAGE_DATA_DIR");
    // Earlier versions knew only the variable. A node that left its state behind would lose its votes.
    let earlier = PathBuf::from(variable.clone().unwrap_or_default()).join("aiondb-ha");
    let dir = data_dir(&std::env::args_os().collect::<Vec<_>>(), variable).join("aiondb-ha");
    let has_state = |dir: &Path| dir.join(format!("ha/node-{id}")).is_dir();
    if has_state(&dir) || !has_state(&earlier) {
        return dir;
    }
    crate::warn(&format!("the node's state is in {earlier:?}: stop the server and move it to {dir:?}"));
    earlier
}

/// Returns the server's data directory. The last flag wins over the variable.
fn data_dir(args: &[OsString], variable: Option<OsString>) -> PathBuf {
    let flag = args.windows(2).rfind(|pair| pair[0] == "--data-dir").map(|pair| pair[1].clone());
    flag.or(variable).map_or_else(|| DEFAULT_DATA_DIR.into(), PathBuf::from)
}

/// Returns the settings of a node whose state is in dir.
pub(crate) fn of_node(id: u64, dir: &Path) -> Result<Vec<(String, String)>, Failure> {
    let servers = std::env::var("AIONDB_HA_CLUSTER_NODES").unwrap_or_default();
    let own = [
        ("AIONDB_HA_NODE_ID", id.to_string()),
        ("AIONDB_HA_CLUSTER_NODES", own_addresses(&servers)?),
        ("AIONDB_HA_DATA_DIR", dir.display().to_string()),
    ];
    let passed = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| PASSED.contains(&name.as_str()) || name.starts_with(API_PREFIX));
    Ok(passed.chain(own.map(|(name, value)| (name.to_owned(), value))).collect())
}

/// Returns the addresses of the nodes for a list of servers.
fn own_addresses(servers: &str) -> Result<String, Failure> {
    let above = |address: &str| {
        let (host, port) = address.trim().rsplit_once(':')?;
        Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(PORT_OFFSET)?))
    };
    let addresses: Option<Vec<_>> = servers.split(',').map(above).collect();
    let wrong = || format!("AIONDB_HA_CLUSTER_NODES: want host:port,... with ports up to {}", u16::MAX - PORT_OFFSET);
    Ok(addresses.ok_or_else(wrong)?.join(","))
}

#[test]
fn data_dir_is_that_of_the_server() {
    let args = ["aiondb", "--data-dir", "first", "--data-dir", "last"].map(OsString::from);
    assert_eq!(data_dir(&args, Some("variable".into())), Path::new("last"));
    assert_eq!(data_dir(&args[..1], Some("variable".into())), Path::new("variable"));
    assert_eq!(data_dir(&args[..1], None), Path::new("data/aiondb"));
}
