//! Tests representor discovery against fake sysfs trees modelled on real boards, simulators and
//! broken setups.
//!
//! PF, VF and SF stand for physical function, virtual function and subfunction. A lane is a
//! simulated host link, named like `rep0-3`.

use std::{fs, path::Path, sync::Arc};

use neighsteer_ovn::model::representor::Representors;

use super::*;

// Which network the bridge passed to `choose_host_port` carries.
const DEFAULT_NETWORK: bool = true;
const OTHER_NETWORK: bool = false;

/// A file to create, given as its path below `class/net` and, where applicable, its content.
enum File {
    Text(&'static str, &'static str),
    Bytes(&'static str, &'static [u8]),
    Oversized(&'static str),
    /// A directory where a file is expected. This forces a read error even for root, which ignores
    /// file permissions.
    Directory(&'static str),
    Fifo(&'static str),
}

use File::{Bytes, Directory, Fifo, Oversized, Text};

impl File {
    fn create(&self, root: &Path) {
        let create = |path: &str, bytes: &[u8]| {
            let path = root.join("class/net").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        };
        match self {
            Text(path, text) => create(path, text.as_bytes()),
            Bytes(path, bytes) => create(path, bytes),
            Oversized(path) => create(path, &vec![b'p'; 1 << 20]),
            Directory(path) => fs::create_dir_all(root.join("class/net").join(path)).unwrap(),
            Fifo(path) => {
                let path = root.join("class/net").join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRUSR).unwrap();
            }
        }
    }
}

struct Layout {
    description: &'static str,
    files: &'static [File],
    /// The bridge's ordinary ports.
    ports: &'static [&'static str],
    /// The values of `--host-representor`.
    configured: &'static [&'static str],
    /// The expected host port, or a substring of the expected error.
    host_port: Result<&'static str, &'static str>,
    /// Ports that may be the uplink.
    uplinks: &'static [&'static str],
}

/// Switch IDs for a dual-port card.
const SWITCH_0: &str = "1c34da0003a1b2c0\n";
const SWITCH_1: &str = "1c34da0003a1b2c1\n";

const BLUEFIELD_2: &[File] = &[
    Text("p0/phys_switch_id", SWITCH_0),
    Text("p0/phys_port_name", "p0\n"),
    Text("pf0hpf/phys_switch_id", SWITCH_0),
    Text("pf0hpf/phys_port_name", "pf0hpf\n"),
    Text("pf0vf0/phys_switch_id", SWITCH_0),
    Text("pf0vf0/phys_port_name", "pf0vf0\n"),
    Text("en3f0pf0sf0/phys_switch_id", SWITCH_0),
    Text("en3f0pf0sf0/phys_port_name", "pf0sf0\n"),
    Text("oob_net0/address", "02:00:00:00:00:01\n"),
];

const BLUEFIELD_3: &[File] = &[
    Text("p0/phys_switch_id", SWITCH_0),
    Text("p0/phys_port_name", "p0\n"),
    Text("pf0hpf/phys_switch_id", SWITCH_0),
    Text("pf0hpf/phys_port_name", "c1pf0\n"),
    Text("pf0vf3/phys_switch_id", SWITCH_0),
    Text("pf0vf3/phys_port_name", "c1pf0vf3\n"),
];

const TWO_PFS: &[File] = &[
    Text("p0/phys_switch_id", SWITCH_0),
    Text("p0/phys_port_name", "p0\n"),
    Text("p1/phys_switch_id", SWITCH_1),
    Text("p1/phys_port_name", "p1\n"),
    Text("pf0hpf/phys_switch_id", SWITCH_0),
    Text("pf0hpf/phys_port_name", "c1pf0\n"),
    Text("pf1hpf/phys_switch_id", SWITCH_1),
    Text("pf1hpf/phys_port_name", "c1pf1\n"),
];

const SRIOV: &[File] = &[
    Text("enp3s0f0/phys_switch_id", SWITCH_0),
    Text("enp3s0f0/phys_port_name", "p0\n"),
    Text("enp3s0f0_2/phys_switch_id", SWITCH_0),
    Text("enp3s0f0_2/phys_port_name", "pf0vf2\n"),
    Text("enp3s0f0_3/phys_switch_id", SWITCH_0),
    Text("enp3s0f0_3/phys_port_name", "3\n"),
];

const LAYOUTS: &[Layout] = &[
    Layout {
        description: "BlueField-2: the PF is preferred to VFs and SFs",
        files: BLUEFIELD_2,
        ports: &["en3f0pf0sf0", "p0", "pf0hpf", "pf0vf0"],
        configured: &[],
        host_port: Ok("pf0hpf"),
        uplinks: &["p0"],
    },
    Layout {
        description: "BlueField-3: port names include the host controller",
        files: BLUEFIELD_3,
        ports: &["p0", "pf0hpf", "pf0vf3"],
        configured: &[],
        host_port: Ok("pf0hpf"),
        uplinks: &["p0"],
    },
    Layout {
        description: "BlueField-3: a lone VF is the host port",
        files: BLUEFIELD_3,
        ports: &["p0", "pf0vf3"],
        configured: &[],
        host_port: Ok("pf0vf3"),
        uplinks: &["p0"],
    },
    Layout {
        description: "a configured VF is preferred to the PF",
        files: BLUEFIELD_2,
        ports: &["p0", "pf0hpf", "pf0vf0"],
        configured: &["pf0vf0"],
        host_port: Ok("pf0vf0"),
        uplinks: &["p0"],
    },
    Layout {
        description: "two PFs on one bridge: the first in name order wins",
        files: TWO_PFS,
        ports: &["pf1hpf", "p1", "pf0hpf", "p0"],
        configured: &[],
        host_port: Ok("pf0hpf"),
        uplinks: &["p1", "p0"],
    },
    Layout {
        description: "two PFs: the one on the same switch as the uplink wins",
        files: TWO_PFS,
        ports: &["p1", "pf0hpf", "pf1hpf"],
        configured: &[],
        host_port: Ok("pf1hpf"),
        uplinks: &["p1"],
    },
    Layout {
        description: "two PFs and an uplink that is not a switch port, such as a bond",
        files: TWO_PFS,
        ports: &["bond0", "pf0hpf", "pf1hpf"],
        configured: &[],
        host_port: Ok("pf0hpf"),
        uplinks: &["bond0"],
    },
    Layout {
        description: "SR-IOV: a lone VF is the host port",
        files: SRIOV,
        ports: &["enp3s0f0", "enp3s0f0_3"],
        configured: &[],
        host_port: Ok("enp3s0f0_3"),
        uplinks: &["enp3s0f0"],
    },
    Layout {
        description: "SR-IOV: several VFs are ambiguous",
        files: SRIOV,
        ports: &["enp3s0f0", "enp3s0f0_2", "enp3s0f0_3"],
        configured: &[],
        host_port: Err("any of enp3s0f0_2, enp3s0f0_3: specify its port with --host-representor"),
        uplinks: &["enp3s0f0"],
    },
    Layout {
        description: "SR-IOV: several VFs, one named for this bridge and one for another",
        files: SRIOV,
        ports: &["enp3s0f0", "enp3s0f0_2", "enp3s0f0_3"],
        configured: &["br-ex=enp3s0f0_2", "br-up=enp3s0f0_3"],
        host_port: Ok("enp3s0f0_2"),
        uplinks: &["enp3s0f0"],
    },
    Layout {
        description: "simulator lanes without switch attributes: the lowest number wins",
        files: &[
            Text("rep0-10/address", "52:54:00:00:00:0a\n"),
            Text("rep0-3/address", "52:54:00:00:00:03\n"),
            Text("eth0/address", "52:54:00:00:00:01\n"),
        ],
        ports: &["eth0", "rep0-10", "rep0-3"],
        configured: &[],
        host_port: Ok("rep0-3"),
        uplinks: &["eth0"],
    },
    Layout {
        description: "a simulator's lane is recognised by its phys_port_name",
        files: &[
            Text("sim3/phys_switch_id", "00"),
            Text("sim3/phys_port_name", "rep0-3"),
        ],
        ports: &["eth0", "sim3"],
        configured: &[],
        host_port: Ok("sim3"),
        uplinks: &["eth0"],
    },
    Layout {
        description: "without sysfs, as in a container, no port can be identified",
        files: &[],
        ports: &["p0", "pf0hpf"],
        configured: &[],
        host_port: Err(" is not a sysfs: mount it there, or set --sysfs, pf0hpf: "),
        uplinks: &["p0", "pf0hpf"],
    },
    Layout {
        description: "no sysfs, but a configured representor",
        files: &[],
        ports: &["p0", "pf0hpf"],
        configured: &["pf0hpf"],
        host_port: Ok("pf0hpf"),
        uplinks: &["p0"],
    },
    Layout {
        description: "legacy mode: the ports have names but no switch ID",
        files: &[
            Text("p0/phys_port_name", "p0\n"),
            Text("pf0vf0/phys_port_name", "pf0vf0\n"),
            Text("pf0vf0/phys_switch_id", "\n"),
        ],
        ports: &["p0", "pf0vf0"],
        configured: &[],
        host_port: Err("add the host's representor to the bridge"),
        uplinks: &["p0", "pf0vf0"],
    },
    Layout {
        description: "a switch port without a name",
        files: &[Text("pf0hpf/phys_switch_id", SWITCH_0)],
        ports: &["pf0hpf"],
        configured: &[],
        host_port: Err("pf0hpf: it is a port of switch 1c34da0003a1b2c0 but has no phys_port_name"),
        uplinks: &["pf0hpf"],
    },
    Layout {
        description: "an invalid port name does not affect a valid port",
        files: &[
            Text("odd/phys_switch_id", SWITCH_0),
            Text("odd/phys_port_name", "pf0vfx"),
            Text("rep/phys_switch_id", SWITCH_0),
            Text("rep/phys_port_name", "pf0vf1"),
        ],
        ports: &["odd", "rep"],
        configured: &[],
        host_port: Ok("rep"),
        uplinks: &["odd"],
    },
    Layout {
        description: "the error quotes an invalid port name",
        files: &[
            Text("odd/phys_switch_id", SWITCH_0),
            Text("odd/phys_port_name", "pf0vfx"),
        ],
        ports: &["odd"],
        configured: &[],
        host_port: Err("odd: its phys_port_name \"pf0vfx\" has an unknown format"),
        uplinks: &["odd"],
    },
    Layout {
        description: "the error includes the unreadable file's path",
        files: &[Directory("pf0hpf/phys_switch_id")],
        ports: &["pf0hpf"],
        configured: &[],
        host_port: Err("class/net/pf0hpf/phys_switch_id cannot be read: it is not a regular file"),
        uplinks: &["pf0hpf"],
    },
    Layout {
        description: "binary data",
        files: &[
            Text("pf0hpf/phys_switch_id", SWITCH_0),
            Bytes("pf0hpf/phys_port_name", b"pf0\xff\0"),
        ],
        ports: &["pf0hpf"],
        configured: &[],
        host_port: Err("class/net/pf0hpf/phys_port_name cannot be read: it is not plain text"),
        uplinks: &["pf0hpf"],
    },
    Layout {
        description: "control characters",
        files: &[
            Text("pf0hpf/phys_switch_id", SWITCH_0),
            Text("pf0hpf/phys_port_name", "pf0\u{1b}[2Jhpf"),
        ],
        ports: &["pf0hpf"],
        configured: &[],
        host_port: Err("class/net/pf0hpf/phys_port_name does not contain a valid name"),
        uplinks: &["pf0hpf"],
    },
    Layout {
        description: "a file far larger than a page",
        files: &[Oversized("pf0hpf/phys_switch_id")],
        ports: &["pf0hpf"],
        configured: &[],
        host_port: Err(
            "class/net/pf0hpf/phys_switch_id cannot be read: it has more than 128 bytes",
        ),
        uplinks: &["pf0hpf"],
    },
    Layout {
        description: "a FIFO without a writer does not block the read",
        files: &[Fifo("pf0hpf/phys_switch_id")],
        ports: &["pf0hpf"],
        configured: &[],
        host_port: Err("class/net/pf0hpf/phys_switch_id cannot be read: it is not a regular file"),
        uplinks: &["pf0hpf"],
    },
    Layout {
        description: "invalid interface names cause no read outside class/net",
        files: &[
            Text("../../phys_switch_id", SWITCH_0),
            Text("../../phys_port_name", "pf0\n"),
        ],
        ports: &["../..", "..", "", "a/b", "far-too-long-for-an-interface"],
        configured: &[],
        host_port: Err("none of its ports leads to the host"),
        uplinks: &["../..", "..", "", "a/b", "far-too-long-for-an-interface"],
    },
    Layout {
        description: "the configured representor is not on the bridge",
        files: BLUEFIELD_2,
        ports: &["p0", "pf0vf0"],
        configured: &["pf0hpf"],
        host_port: Err(
            "the host's representor pf0hpf (--host-representor) is not a port of this bridge, \
             which has p0, pf0vf0;",
        ),
        uplinks: &["p0"],
    },
    Layout {
        description: "a bridge without ports",
        files: BLUEFIELD_2,
        ports: &[],
        configured: &[],
        host_port: Err("none of its ports leads to the host (no port)"),
        uplinks: &[],
    },
];

fn discover(root: &Path, ports: &[&str], configured: &[&str]) -> Representors {
    let configured = configured.iter().map(|text| text.parse().unwrap());
    let mut representors = Representors::new(configured.collect());
    for port in ports {
        representors.cache(&Arc::from(*port), read(root, port));
    }
    representors
}

#[test]
fn each_layout_yields_host_port_or_actionable_error() {
    for layout in LAYOUTS {
        let root = tempfile::tempdir().unwrap();
        for file in layout.files {
            file.create(root.path());
        }
        let representors = discover(root.path(), layout.ports, layout.configured);
        let found = representors.choose_host_port("br-ex", DEFAULT_NETWORK, layout.ports);
        let description = layout.description;
        match (found, layout.host_port) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{description}"),
            (Err(error), Err(expected)) => {
                let error = error.to_string();
                assert!(error.contains(expected), "{description}: {error}");
            }
            (found, expected) => panic!("{description}: {found:?} instead of {expected:?}"),
        }

        let uplinks: Vec<&str> = layout
            .ports
            .iter()
            .copied()
            .filter(|port| !representors.faces_host(port))
            .collect();
        assert_eq!(uplinks, layout.uplinks, "{description}: wrong uplinks");
    }
}

#[test]
fn unqualified_name_applies_only_to_default_network() {
    let root = tempfile::tempdir().unwrap();
    for file in TWO_PFS {
        file.create(root.path());
    }
    let ports = ["p1", "pf0hpf", "pf1hpf"];
    let representors = discover(root.path(), &ports, &["pf0hpf"]);
    assert_eq!(
        representors.choose_host_port("br-ex", DEFAULT_NETWORK, &ports),
        Ok("pf0hpf")
    );
    assert_eq!(
        representors.choose_host_port("br-up", OTHER_NETWORK, &ports),
        Ok("pf1hpf")
    );
}

#[test]
fn removed_interface_is_forgotten() {
    let root = tempfile::tempdir().unwrap();
    for file in BLUEFIELD_2 {
        file.create(root.path());
    }
    let ports = ["p0", "pf0hpf"];
    let mut representors = discover(root.path(), &ports, &[]);
    representors.retain(|name| &**name != "pf0hpf");
    assert!(!representors.is_cached("pf0hpf"));
    assert!(
        representors
            .choose_host_port("br-ex", DEFAULT_NETWORK, &ports)
            .is_err()
    );
}
