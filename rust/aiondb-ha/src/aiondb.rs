//! High availability for AionDB's own server, by one call. `docs/aiondb/link.md` is the manual.

use std::ffi::OsString;
use std::path::PathBuf;

use crate::sys;

/// Runs a node of the cluster in this process. Call it first in `main`, before any thread starts:
///
/// ```no_run
/// aiondb_ha::aiondb::enter();
/// // The server reads its flags and its environment from here on.
/// ```
///
/// With `AIONDB_HA_ENABLED=true`, the call blocks while the node is a standby, and returns when it is promoted. When
/// another node takes over, the program starts again in the same process. SIGTERM and SIGINT hand over and end it.
///
/// With HA off it returns at once, and needs no library, unless the data directory belongs to a cluster.
///
/// After an error it prints the reason and ends the process, because the server must not run then.
pub fn enter() {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    let enabled = std::env::var_os("AIONDB_HA_ENABLED").unwrap_or_default();
    let off = ["", "false", "0", "no", "off"].iter().any(|word| enabled.eq_ignore_ascii_case(word));
    let informs = args.first().is_some_and(|arg| ["--help", "-h", "--version", "-V"].iter().any(|flag| arg == flag));
    let marker = data_dir(&args).join("aiondb-ha.json");
    if informs || off && !marker.exists() {
        return;
    }
    let library = std::env::var("AIONDB_HA_LIBRARY").unwrap_or_else(|_| "libaiondb_ha.so".to_owned());
    if let Err(error) = sys::enter_aiondb(&library) {
        if off {
            eprintln!("aiondb-ha: {} marks the data of a cluster: see `aiondb-ha help release`", marker.display());
        }
        eprintln!("aiondb-ha: {error}");
        std::process::exit(1);
    }
}

/// Returns the directory in which the server would look for its data.
fn data_dir(args: &[OsString]) -> PathBuf {
    let flag = args.windows(2).rev().find(|pair| pair[0] == "--data-dir").map(|pair| pair[1].clone());
    flag.or_else(|| std::env::var_os("AIONDB_STORAGE_DATA_DIR")).map_or_else(|| "data/aiondb".into(), PathBuf::from)
}
