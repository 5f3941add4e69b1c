//! A rig with other nodes on the wire.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer::ids::Mac;
use neighsteer_tests::lab::{AgentProcess, BRIDGE, Manifests, PeerNode, StaticBinding};
use serde_json::{Value, json};

use crate::rig::{Rig, STEER, eventually};

/// Flags with which an OVN before 25.03 gets no static bindings.
pub const PAST_THE_BOUND: [&str; 2] = ["--node-static-rows", "0"];

/// What a row says: port, address, MAC.
pub type Said = (String, IpAddr, Mac);

/// A rig, the manifests of its nodes, and what OVN-Kubernetes wrote itself.
pub struct Nodes {
    pub rig: Rig,
    pub manifests: Manifests,
    pub peers: Vec<PeerNode>,
    pub masquerade: Vec<StaticBinding>,
}

impl Nodes {
    /// Puts other nodes on the wire of a rig, which the manifests know of. The host has resolved the first.
    pub fn on(rig: Rig, peers: u8) -> Self {
        let masquerade = rig.lab.masquerade_bindings().unwrap();
        Self {
            masquerade,
            ..Self::on_bare(rig, peers)
        }
    }

    /// As [`Nodes::on`], but without OVN-Kubernetes' static bindings of the masquerade addresses.
    pub fn on_bare(rig: Rig, peers: u8) -> Self {
        let manifests = rig.lab.manifests().unwrap();
        let peers = (1..=peers)
            .map(|number| {
                let peer = rig.lab.add_peer_node(number).unwrap();
                manifests.put(&peer).unwrap();
                if number == 1 {
                    rig.lab
                        .host_resolves(BRIDGE, peer.addresses(), peer.mac())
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

    /// The flags of an agent that steers, mirrors and reads the manifests, and further ones.
    pub fn flags<'a>(&'a self, further: &[&'a str]) -> Vec<&'a str> {
        let nodes = self.manifests.directory().to_str().unwrap();
        [&STEER, &["--nodes", nodes][..], further].concat()
    }

    pub fn agent(&self, further: &[&str]) -> AgentProcess {
        self.rig.agent(&self.flags(further))
    }

    /// What every follower should have: each peer's addresses with its MAC.
    pub fn wanted(&self) -> BTreeSet<Said> {
        let followers = self.rig.lab.udns();
        followers
            .flat_map(|network| {
                self.peers.iter().flat_map(move |peer| {
                    let said = move |ip| (network.external_port(), ip, peer.mac());
                    peer.addresses().map(said)
                })
            })
            .collect()
    }

    /// What the northbound rows say, those of the masquerade addresses apart.
    pub fn written(&self) -> BTreeSet<Said> {
        let rows = self.rig.lab.static_bindings().unwrap();
        let ours = rows.into_iter().filter(|row| !row.is_masquerade());
        ours.map(|row| {
            assert!(row.override_dynamic_mac, "{row:?}");
            (
                row.logical_port,
                row.ip.parse().unwrap(),
                row.mac.parse().unwrap(),
            )
        })
        .collect()
    }

    /// The addresses of all peers.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.peers.iter().flat_map(PeerNode::addresses).collect()
    }

    /// Waits until the northbound rows are what is wanted, no more and no less.
    pub fn wait_for_static_rows(&self) {
        self.wait_for_rows(&self.wanted());
    }

    /// Waits until the northbound rows are these, those of the masquerade addresses apart.
    pub fn wait_for_rows(&self, wanted: &BTreeSet<Said>) {
        eventually("the static bindings of all node IPs", || {
            let written = self.written();
            if written == *wanted {
                return Ok(());
            }
            let missing: Vec<_> = wanted.difference(&written).take(3).collect();
            let wrong: Vec<_> = written.difference(wanted).take(3).collect();
            Err(format!(
                "{} of {}; missing {missing:?}, wrong {wrong:?}; {}",
                written.len(),
                wanted.len(),
                self.rig.status()["nodes"]
            ))
        });
    }

    /// Removes the state file, as a reboot does.
    pub fn forget_state(&self) {
        let state = self.rig.lab.state_directory().join("state.json");
        let _never_written = std::fs::remove_file(state);
    }

    /// Asserts that what OVN-Kubernetes wrote is as it was.
    pub fn masquerade_rows_are_untouched(&self) {
        let rows = self.rig.lab.static_bindings().unwrap();
        let theirs: Vec<_> = rows
            .into_iter()
            .filter(StaticBinding::is_masquerade)
            .collect();
        assert_eq!(theirs, self.masquerade);
    }
}

/// A Node object as it is when the node has these addresses and no others.
pub fn claiming(mut manifest: Value, addresses: &[&str]) -> Value {
    let annotation = &mut manifest["metadata"]["annotations"]["k8s.ovn.org/l3-gateway-config"];
    let mut config: Value = serde_json::from_str(annotation.as_str().unwrap()).unwrap();
    let networks = addresses.iter().map(|ip| format!("{ip}/16"));
    config["default"]["ip-addresses"] = networks.collect();
    *annotation = config.to_string().into();
    let listed = addresses.iter();
    let listed = listed.map(|ip| json!({"type": "InternalIP", "address": ip}));
    manifest["status"]["addresses"] = listed.collect();
    manifest
}
