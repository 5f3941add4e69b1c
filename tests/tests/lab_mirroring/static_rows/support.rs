//! Shared fixture for the static binding tests. It extends a rig with peer nodes on the same
//! network and their Node manifests.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{AgentProcess, BRIDGE, Manifests, PeerNode, StaticBinding};
use serde_json::{Value, json};

use crate::rig::{Rig, STATIC_BINDINGS, STEER, eventually};

/// Flags that set the row limit to zero, which disables static bindings on OVN older than 25.03.
pub const ZERO_ROW_LIMIT: [&str; 2] = ["--node-static-rows", "0"];

/// The port, address and MAC of a static binding.
pub type Binding = (String, IpAddr, Mac);

/// The number of other cluster nodes to create.
#[derive(Clone, Copy)]
pub struct Peers(pub u8);

/// A rig with its peer nodes, their manifests, and OVN-Kubernetes' masquerade rows.
pub struct Nodes {
    pub rig: Rig,
    pub manifests: Manifests,
    pub peers: Vec<PeerNode>,
    pub masquerade: Vec<StaticBinding>,
}

impl Nodes {
    /// Adds peer nodes and their manifests to a rig. The first peer is also added to the host's
    /// neighbour table, because the agent writes no rows until it has confirmed one node's MAC.
    pub fn new(rig: Rig, peers: Peers) -> Self {
        let masquerade = rig.lab.masquerade_bindings().unwrap();
        Self {
            masquerade,
            ..Self::without_masquerade_rows(rig, peers)
        }
    }

    /// Like [`Nodes::new`], but without OVN-Kubernetes' masquerade bindings.
    pub fn without_masquerade_rows(rig: Rig, Peers(count): Peers) -> Self {
        let manifests = rig.lab.manifests().unwrap();
        let peers = (1..=count)
            .map(|number| {
                let peer = rig.lab.add_peer_node(number).unwrap();
                manifests.write_peer(&peer).unwrap();
                if number == 1 {
                    rig.lab
                        .add_host_neighbours(BRIDGE, peer.addresses(), peer.mac())
                        .unwrap();
                }
                peer
            })
            .collect();
        Self {
            rig,
            manifests,
            peers,
            masquerade: Vec::new(),
        }
    }

    /// Returns the agent flags for steering, mirroring and the manifests' static bindings, followed by
    /// `extra_flags`.
    pub fn flags<'a>(&'a self, extra_flags: &[&'a str]) -> Vec<&'a str> {
        let nodes = self.manifests.directory().to_str().unwrap();
        [
            &STEER,
            &["--nodes", nodes, STATIC_BINDINGS][..],
            extra_flags,
        ]
        .concat()
    }

    pub fn agent(&self, extra_flags: &[&str]) -> AgentProcess {
        self.rig.agent(&self.flags(extra_flags))
    }

    /// Returns the expected bindings: every address of every peer, on every follower.
    pub fn expected_rows(&self) -> BTreeSet<Binding> {
        let mut bindings = BTreeSet::new();
        for network in self.rig.lab.udns() {
            for peer in &self.peers {
                for ip in peer.addresses() {
                    bindings.insert((network.external_port(), ip, peer.mac()));
                }
            }
        }
        bindings
    }

    /// Reads the static bindings, excluding masquerade addresses.
    pub fn written_rows(&self) -> BTreeSet<Binding> {
        self.rig
            .lab
            .static_bindings()
            .unwrap()
            .into_iter()
            .filter(|row| !row.is_masquerade())
            .map(|row| {
                assert!(row.override_dynamic_mac, "{row:?}");
                (
                    row.logical_port,
                    row.ip.parse().unwrap(),
                    row.mac.parse().unwrap(),
                )
            })
            .collect()
    }

    /// Returns the addresses of all peers.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.peers.iter().flat_map(PeerNode::addresses).collect()
    }

    /// Waits until the static bindings equal [`Nodes::expected_rows`].
    pub fn wait_for_static_rows(&self) {
        self.wait_for_rows(&self.expected_rows());
    }

    /// Waits until [`Nodes::written_rows`] equals `wanted`.
    pub fn wait_for_rows(&self, wanted: &BTreeSet<Binding>) {
        eventually("static bindings for all node IPs", || {
            let written = self.written_rows();
            if written == *wanted {
                return Ok(());
            }
            let missing: Vec<_> = wanted.difference(&written).take(3).collect();
            let wrong: Vec<_> = written.difference(wanted).take(3).collect();
            Err(format!(
                "found {} rows, expected {}; missing: {missing:?}; wrong: {wrong:?}; status: {}",
                written.len(),
                wanted.len(),
                self.rig.status()["nodes"]
            ))
        });
    }

    /// Removes the state file to simulate a reboot.
    pub fn remove_state_file(&self) {
        let state = self.rig.lab.state_directory().join("state.json");
        let _may_not_exist = std::fs::remove_file(state);
    }

    /// Asserts that OVN-Kubernetes' masquerade rows are unchanged.
    pub fn assert_masquerade_rows_unchanged(&self) {
        let actual: Vec<_> = self
            .rig
            .lab
            .static_bindings()
            .unwrap()
            .into_iter()
            .filter(StaticBinding::is_masquerade)
            .collect();
        assert_eq!(actual, self.masquerade);
    }
}

/// Replaces the addresses of a Node object.
pub fn with_addresses(mut manifest: Value, addresses: &[&str]) -> Value {
    let annotation = &mut manifest["metadata"]["annotations"]["k8s.ovn.org/l3-gateway-config"];
    let mut config: Value = serde_json::from_str(annotation.as_str().unwrap()).unwrap();
    let networks = addresses.iter().map(|ip| format!("{ip}/16"));
    config["default"]["ip-addresses"] = networks.collect();
    *annotation = config.to_string().into();
    let entries = addresses
        .iter()
        .map(|ip| json!({"type": "InternalIP", "address": ip}));
    manifest["status"]["addresses"] = entries.collect();
    manifest
}
