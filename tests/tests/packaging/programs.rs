//! Programs that tests start by name come from the trees of `cargo xtask`, not from the machine's own packages.

use std::{env, path::PathBuf};

fn find(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap();
    let mut files = env::split_paths(&path).map(|folder| folder.join(program));
    files.find(|file| file.is_file())
}

#[test]
fn a_program_that_tests_start_by_name_is_not_the_machines() {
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
        let found = find(program).unwrap_or_else(|| panic!("no {program}: cargo xtask setup"));
        let folder = found.parent().unwrap();
        assert!(
            folder.ends_with("trees/bookworm/wrappers"),
            "{}",
            found.display()
        );
    }
}
