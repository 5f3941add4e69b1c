//! Checks that the external tools used by the tests resolve to the copies installed by
//! `cargo xtask` rather than to system packages.

use std::{env, path::PathBuf};

fn find(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap();
    env::split_paths(&path)
        .map(|directory| directory.join(program))
        .find(|file| file.is_file())
}

#[test]
fn external_tools_resolve_to_xtask_wrappers() {
    let programs = [
        "arping",
        "bpftool",
        "ethtool",
        "ip",
        "openssl",
        "ovn-controller",
        "ovs-appctl",
        "ovs-ofctl",
        "ovs-pki",
        "ovs-vsctl",
        "ovs-vswitchd",
        "ovsdb-client",
        "ovsdb-server",
        "ovsdb-tool",
        "ping",
        "ss",
        "tc",
    ];

    for program in programs {
        let found =
            find(program).unwrap_or_else(|| panic!("{program} not found; run `cargo xtask setup`"));
        let directory = found.parent().unwrap();
        assert!(
            directory.ends_with("trees/bookworm/wrappers"),
            "{}",
            found.display()
        );
    }
}
