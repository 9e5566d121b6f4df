//! High availability for AionDB's server, by one call. The crate has no dependencies, and loads `libaiondb_ha.so` only
//! when HA is on or the data belongs to a cluster. `docs/aiondb/link.md` of the repository is the manual.

mod enter;
mod sys;

/// Runs a node of the cluster in this process. Call it first in `main`, before any thread starts.
///
/// With `AIONDB_HA_ENABLED=true`, the call blocks while the node is a standby, and returns when it is promoted. With HA
/// off it returns at once, unless the data directory belongs to a cluster. After an error it prints the reason and ends
/// the process.
///
/// On a system other than 64-bit Linux, turning HA on is such an error.
pub fn enter() {
    enter::enter();
}
