//! Each test runs this program again as a server that makes the one call.

use std::process::{Command, Output};

#[test]
#[ignore = "the other tests run it"]
fn server() {
    aiondb_ha_link::enter();
    println!("the server runs");
}

fn run(variables: &[(&str, &str)]) -> (Output, String) {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--ignored", "--nocapture", "--exact", "server"])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout.as_slice(), &output.stderr].concat()).into_owned();
    (output, text)
}

#[test]
fn a_lone_server_needs_no_library() {
    let (output, text) = run(&[("AIONDB_HA_ENABLED", "off"), ("AIONDB_HA_LIBRARY", "/no/such.so")]);
    assert!(output.status.success() && text.contains("the server runs"), "{text}");
}

#[test]
fn no_server_runs_without_its_node() {
    let library = std::env::var("AIONDB_HA_LIBRARY").expect("run make test-rust");
    for (file, complaint) in [
        ("/no/such.so", "set AIONDB_HA_LIBRARY"),
        ("libc.so.6", "does not have the interface"),
        (library.as_str(), "the argument \"--ignored\" is unknown"), // only the library says that
    ] {
        let (output, text) = run(&[("AIONDB_HA_ENABLED", "true"), ("AIONDB_HA_LIBRARY", file)]);
        assert!(output.status.code() == Some(1) && text.contains(complaint), "{file}: {text}");
    }
}
