//! Simulates the other nodes in the cluster as hosts on the external network, and generates their
//! Kubernetes manifests.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
};

use neighsteer_common::ids::Mac;
use serde_json::{Value, json};

use super::{
    Lab,
    error::{LabError, Result},
    namespace::Namespace,
    network::{
        BRIDGE, BRIDGE_MAC, EXTERNAL_INTERFACE, GATEWAY_IPV4, GATEWAY_IPV6, NODE, NODE_IPV4,
        NODE_IPV6,
    },
};

const INTERFACE: &str = "eth0";

/// A simulated peer node, attached to the external host's link with its own MAC.
#[derive(Debug, Clone)]
pub struct PeerNode {
    number: u8,
    mac: Mac,
    namespace: Namespace,
}

impl Lab {
    /// Adds a peer node to the external network. Its name and addresses are derived from `number`.
    ///
    /// # Errors
    /// If the peer already exists.
    pub fn add_peer_node(&self, number: u8) -> Result<PeerNode> {
        let peer = PeerNode {
            number,
            mac: Mac([0x02, 0x42, 0xac, 0x12, 0x01, number]),
            namespace: self.directory.namespace(&format!("peer{number}")),
        };
        let macvlan = format!("peer{number}");
        let mac = peer.mac;
        peer.namespace.create()?;
        // Move the macvlan to its own namespace, so that the external host does not answer for the
        // peer's addresses.
        self.external.ip(&format!(
            "link add link {EXTERNAL_INTERFACE} name {macvlan} address {mac} type macvlan mode bridge\n\
             link set {macvlan} netns {} name {INTERFACE}\n",
            peer.namespace.name()
        ))?;
        peer.namespace.ip(&format!(
            "link set {INTERFACE} up\n\
             addr add {}/16 dev {INTERFACE}\n\
             addr add {}/64 dev {INTERFACE} nodad\n",
            peer.ipv4(),
            peer.ipv6()
        ))?;
        peer.namespace.disable_checksum_offload(INTERFACE)?;
        Ok(peer)
    }

    /// Adds neighbour entries for a peer to the host, as tunnel traffic would on a real node. The
    /// agent waits for this confirmation of the peer's MAC before writing static bindings.
    ///
    /// # Errors
    /// If the bridge interface does not exist.
    pub fn add_host_neighbours(
        &self,
        bridge: &str,
        addresses: [IpAddr; 2],
        mac: Mac,
    ) -> Result<()> {
        let entry = |ip| format!("neigh replace {ip} lladdr {mac} dev {bridge} nud permanent\n");
        self.node_netns()
            .sysctl(&format!("net/ipv6/conf/{bridge}/disable_ipv6"), "0")?;
        let entries = addresses.map(entry).concat();
        self.node_netns()
            .ip(&format!("link set {bridge} up\n{entries}"))
    }
}

impl PeerNode {
    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> String {
        format!("ovn-worker{}.lab", self.number)
    }

    /// Returns the peer's IPv4 address.
    #[must_use]
    pub fn ipv4(&self) -> Ipv4Addr {
        Ipv4Addr::new(172, 18, 1, self.number)
    }

    /// Returns the peer's IPv6 address.
    #[must_use]
    pub fn ipv6(&self) -> Ipv6Addr {
        Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 1, self.number.into())
    }

    /// Returns both addresses.
    #[must_use]
    pub fn addresses(&self) -> [IpAddr; 2] {
        [self.ipv4().into(), self.ipv6().into()]
    }

    /// Returns the peer's network namespace.
    #[must_use]
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Returns the peer's current MAC.
    #[must_use]
    pub fn mac(&self) -> Mac {
        self.mac
    }

    /// Changes the peer's MAC, without a gratuitous ARP or an unsolicited NA.
    ///
    /// # Errors
    /// If its interface is gone.
    pub fn set_mac(&mut self, mac: Mac) -> Result<()> {
        self.namespace.sysctl("net/ipv4/conf/all/arp_notify", "0")?;
        self.namespace
            .sysctl(&format!("net/ipv6/conf/{INTERFACE}/ndisc_notify"), "0")?;
        self.namespace
            .ip(&format!("link set {INTERFACE} address {mac}\n"))?;
        self.mac = mac;
        Ok(())
    }

    /// Removes the peer from the network.
    ///
    /// # Errors
    /// If its namespace cannot be removed.
    pub fn remove(self) -> Result<()> {
        self.namespace.remove()
    }

    /// Returns the peer's Node object.
    #[must_use]
    pub fn manifest(&self) -> Value {
        self.manifest_with(self.mac)
    }

    /// Returns the peer's Node object, with `mac` in place of its real MAC.
    #[must_use]
    pub fn manifest_with(&self, mac: Mac) -> Value {
        node_manifest(
            &self.name(),
            &format!("chassis-{}", self.number),
            mac,
            self.ipv4(),
            self.ipv6(),
        )
    }
}

/// Returns a Node object with only the relevant fields.
#[must_use]
pub fn node_manifest(name: &str, chassis: &str, mac: Mac, ipv4: Ipv4Addr, ipv6: Ipv6Addr) -> Value {
    // The annotation is JSON in a string, and its numbers and booleans are strings too.
    let gateway = json!({"default": {
        "mode": "shared",
        "bridge-id": BRIDGE,
        "interface-id": format!("{BRIDGE}_{name}"),
        "mac-address": mac.to_string(),
        "ip-addresses": [format!("{ipv4}/16"), format!("{ipv6}/64")],
        "next-hops": [GATEWAY_IPV4, GATEWAY_IPV6],
        "node-port-enable": "true",
        "vlan-id": "0",
    }});
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "annotations": {
                "k8s.ovn.org/l3-gateway-config": gateway.to_string(),
                "k8s.ovn.org/node-chassis-id": chassis,
            },
        },
        "status": {"addresses": [
            {"type": "InternalIP", "address": ipv4.to_string()},
            {"type": "InternalIP", "address": ipv6.to_string()},
            {"type": "Hostname", "address": name},
        ]},
    })
}

/// Returns a minimal UplinkState object describing how a node is attached to the uplink named `up`.
#[must_use]
pub fn uplink_manifest(
    node: &str,
    bridge: &str,
    mac: Mac,
    ipv4: Ipv4Addr,
    ipv6: Ipv6Addr,
) -> Value {
    json!({
        "apiVersion": "k8s.ovn.org/v1alpha1",
        "kind": "UplinkState",
        "metadata": {"name": format!("up.{node}")},
        "spec": {"uplinkName": "up", "nodeName": node},
        "status": {
            "type": "OVSBridge",
            "ovsBridge": {"name": bridge},
            "macAddress": mac.to_string(),
            "ipAddresses": [format!("{ipv4}/16"), format!("{ipv6}/64")],
        },
    })
}

/// A directory with one manifest per node, for the agent's `--nodes`.
#[derive(Debug)]
pub struct Manifests {
    directory: PathBuf,
}

impl Lab {
    /// Creates the manifest directory and writes the local node's manifest to it.
    ///
    /// # Errors
    /// If the directory already exists or cannot be written.
    pub fn manifests(&self) -> Result<Manifests> {
        let directory = self.directory().join("nodes");
        fs::create_dir(&directory).map_err(LabError::io("create", directory.display()))?;
        let manifests = Manifests { directory };
        let local_node = node_manifest(NODE, &self.chassis(), BRIDGE_MAC, NODE_IPV4, NODE_IPV6);
        manifests.write_object(NODE, &local_node)?;
        Ok(manifests)
    }
}

impl Manifests {
    /// Returns the directory's path.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Writes or replaces an object's file atomically.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write_object(&self, name: &str, object: &Value) -> Result<()> {
        let temporary = self.directory.join(format!(".{name}.new"));
        let file = self.directory.join(format!("{name}.json"));
        fs::write(&temporary, format!("{object:#}"))
            .and_then(|()| fs::rename(&temporary, &file))
            .map_err(LabError::io("write", file.display()))
    }

    /// Writes a peer's Node object.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write_peer(&self, peer: &PeerNode) -> Result<()> {
        self.write_object(&peer.name(), &peer.manifest())
    }

    /// Removes a node's file.
    ///
    /// # Errors
    /// If the file does not exist.
    pub fn remove(&self, name: &str) -> Result<()> {
        let file = self.directory.join(format!("{name}.json"));
        fs::remove_file(&file).map_err(LabError::io("remove", file.display()))
    }
}
