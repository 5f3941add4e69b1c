//! The bridge state that an audit runs on, plus lookups between port names and numbers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    description::PortDescription, flow::InstalledFlow, ids::Port, unixctl::FdbEntry,
};
use neighsteer_ovn::model::{constants::LOCALNET_PORT_KEY, rows::Rows};

/// A snapshot of one bridge's flows, ports and FDB.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// Every flow on the bridge, regardless of cookie.
    pub flows: Vec<InstalledFlow>,
    /// The bridge's OpenFlow port descriptions.
    pub ports: Vec<PortDescription>,
    /// The bridge's forwarding table.
    pub fdb: Vec<FdbEntry>,
    /// The full names of the bridge's ports.
    pub names: PortNames,
}

/// Maps port numbers to full names on every bridge, since OpenFlow truncates them. Also tracks the
/// patch ports on the audited bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortNames {
    bridge: Arc<str>,
    names: BTreeMap<Arc<str>, BTreeMap<OfPort, Arc<str>>>,
    /// This bridge's patch ports.
    pub(super) patch_ports: BTreeSet<OfPort>,
    /// This bridge's VLAN access ports. Frames from these ports appear untagged to flows.
    pub(super) vlan_access_ports: BTreeSet<Arc<str>>,
    /// Maps the remote end of each patch to the local end, by name.
    peers: BTreeMap<Arc<str>, Arc<str>>,
}

impl PortNames {
    /// Reads the port names from the Open vSwitch database. The two ends of a patch are matched by
    /// `external_ids:ovn-localnet-port`, which ovn-controller sets on both.
    #[must_use]
    pub fn from_rows(rows: &Rows, bridge: &str) -> Self {
        let mut port_names = Self {
            bridge: bridge.into(),
            ..Self::default()
        };
        let mut local_ends: BTreeMap<&str, &Arc<str>> = BTreeMap::new();
        let mut remote_ends = Vec::new();
        for row in rows.bridges.values() {
            let is_audited_bridge = &*row.name == bridge;
            let names = port_names.names.entry(Arc::clone(&row.name)).or_default();
            for port in row.ports.iter().filter_map(|uuid| rows.ports.get(uuid)) {
                match port.external_ids.get(LOCALNET_PORT_KEY) {
                    Some(localnet) if is_audited_bridge => {
                        local_ends.insert(localnet, &port.name);
                    }
                    Some(localnet) => remote_ends.push((localnet, &port.name)),
                    None => {}
                }
                if is_audited_bridge && port.is_tagged {
                    port_names.vlan_access_ports.insert(Arc::clone(&port.name));
                }
                let interfaces = port.interfaces.iter();
                for interface in interfaces.filter_map(|uuid| rows.interfaces.get(uuid)) {
                    let Some(ofport) = interface.ofport else {
                        continue;
                    };
                    names.insert(ofport, Arc::clone(&interface.name));
                    if is_audited_bridge && &*interface.kind == "patch" {
                        port_names.patch_ports.insert(ofport);
                    }
                }
            }
        }

        for (localnet, name) in remote_ends {
            if let Some(local_end) = local_ends.get(&**localnet) {
                port_names
                    .peers
                    .insert(Arc::clone(name), Arc::clone(local_end));
            }
        }
        port_names
    }

    /// Resolves a printed port number, or `LOCAL`, to the port's name on `bridge`.
    #[must_use]
    pub(crate) fn name_on_bridge(&self, bridge: &str, port: &str) -> Option<Arc<str>> {
        if port == "LOCAL" {
            return Some(bridge.into());
        }
        let number = OfPort::from_column(port.parse().ok())?;
        self.names.get(bridge)?.get(&number).cloned()
    }

    /// Returns the name of a port on this bridge, falling back to its number.
    #[must_use]
    pub fn name(&self, port: Port) -> Arc<str> {
        let Port::Number(number) = port else {
            return Arc::clone(&self.bridge);
        };
        let names = self.names.get(&self.bridge);
        names
            .and_then(|names| names.get(&number))
            .cloned()
            .unwrap_or_else(|| number.to_string().into())
    }

    /// Looks up a port on this bridge by name or number. `LOCAL` and the bridge name both resolve
    /// to the local port.
    #[must_use]
    pub fn port(&self, text: &str) -> Option<Port> {
        if *text == *self.bridge || text.eq_ignore_ascii_case("LOCAL") {
            return Some(Port::Local);
        }
        let names = self.names.get(&self.bridge)?;
        let by_name = names.iter().find(|(_, name)| name.as_ref() == text);
        let by_number = || names.iter().find(|(port, _)| port.to_string() == text);
        let (port, _) = by_name.or_else(by_number)?;
        Some(Port::Number(*port))
    }

    /// Returns the bridge and port number at the remote end of `patch`.
    pub(crate) fn peer_of(&self, patch: &str) -> Option<(Arc<str>, OfPort)> {
        let (peer, _) = self
            .peers
            .iter()
            .find(|(_, local_end)| local_end.as_ref() == patch)?;
        self.names.iter().find_map(|(bridge, names)| {
            let (port, _) = names.iter().find(|(_, name)| *name == peer)?;
            Some((Arc::clone(bridge), *port))
        })
    }

    /// Returns the local patch port that is connected to `peer` on another bridge.
    #[must_use]
    pub(crate) fn local_end(&self, peer: &str) -> Option<&Arc<str>> {
        self.peers.get(peer)
    }
}
