//! Finds the uplink, the patch ports and the MAC of a bridge in Open vSwitch's rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{IngressPort, SkipReason};
use crate::{
    ids::Mac,
    model::{
        constants::LOCALNET_PORT_KEY,
        rows::{Bridge, Interface, Port, Rows},
    },
};

/// The maximum number of ports that [`BridgeView::other_ports`] returns.
const MAX_OTHER_PORTS: usize = 16;

/// A bridge with the interfaces of its ports, in order of the ports' names.
pub(super) struct BridgeView<'a> {
    pub(super) bridge: &'a Bridge,
    ports: BTreeMap<&'a str, Vec<&'a Interface>>,
    rows: BTreeMap<&'a str, &'a Port>,
    /// The names of the bridge's patch ports, by the localnet port that they belong to.
    pub(super) by_localnet: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> BridgeView<'a> {
    pub(super) fn new(rows: &'a Rows, bridge: &'a Bridge) -> Self {
        let mut ports = BTreeMap::new();
        let mut port_rows = BTreeMap::new();
        let mut by_localnet: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for port in bridge.ports.iter().filter_map(|uuid| rows.ports.get(uuid)) {
            let mut interfaces: Vec<_> = port
                .interfaces
                .iter()
                .filter_map(|uuid| rows.interfaces.get(uuid))
                .collect();
            interfaces.sort_by_key(|interface| &interface.name);
            ports.insert(&*port.name, interfaces);
            port_rows.insert(&*port.name, port);
            if let Some(localnet) = port.external_ids.get(LOCALNET_PORT_KEY) {
                by_localnet.entry(localnet).or_default().insert(&port.name);
            }
        }
        Self {
            bridge,
            ports,
            rows: port_rows,
            by_localnet,
        }
    }

    /// The patch port that ovn-controller made for a localnet port.
    pub(super) fn patch_port(&self, localnet: &str) -> Result<IngressPort, SkipReason> {
        let names = self.by_localnet.get(localnet).into_iter().flatten();
        let ports = match names.copied().collect::<Vec<_>>().as_slice() {
            [] => "no patch port".to_owned(),
            [name] => return self.numbered(name),
            several => format!("{} ports", several.len()),
        };
        let bridge = &self.bridge.name;
        Err(SkipReason::Other(format!(
            "bridge {bridge} has {ports} for the localnet port {localnet}"
        )))
    }

    /// A port and its interfaces, which are sorted by name.
    pub(super) fn port(&self, name: &str) -> Option<(&'a Port, &[&'a Interface])> {
        Some((self.rows.get(name)?, self.ports.get(name)?))
    }

    /// The port that leads to the physical network: the uplink, else the only bond. `None` unless
    /// it is of type system. This is for a bridge behind an uplink that is a patch port.
    pub(super) fn physical_port(&self) -> Option<(&'a Port, &[&'a Interface])> {
        let only_bond = || {
            let bonds = self
                .ports
                .iter()
                .filter(|(_, interfaces)| interfaces.len() > 1);
            exactly_one(bonds).map(|(name, _)| *name)
        };
        let name = self.uplink(|_| false).ok().or_else(only_bond)?;
        if !self.is_system(name) {
            return None;
        }
        self.port(name)
    }

    /// The name and OpenFlow number of a port's only interface. A bond is an error.
    pub(super) fn numbered(&self, name: &str) -> Result<IngressPort, SkipReason> {
        let found = match self.ports.get(name).map(Vec::as_slice) {
            Some([only]) => only.ofport.map(|ofport| (&only.name, ofport)),
            _ => None,
        };
        let (name, ofport) = found.ok_or_else(|| {
            SkipReason::Other(format!("port {name} has no OpenFlow number (yet)"))
        })?;
        Ok(IngressPort {
            name: Arc::clone(name),
            ofport,
        })
    }

    /// The MAC of the bridge's own port: `mac_in_use`, else `other_config:hwaddr`.
    pub(super) fn mac(&self) -> Option<Mac> {
        let own = self.ports.get(&*self.bridge.name).into_iter().flatten();
        let mut own = own.filter(|interface| interface.name == self.bridge.name);
        let in_use = own.find_map(|interface| interface.mac_in_use);
        in_use.or_else(|| Mac::from_column(self.bridge.other_config.get("hwaddr")?).ok())
    }

    /// The ports that are neither patch ports nor internal ones, such as the uplink and, on a DPU,
    /// the host's representors.
    pub(super) fn outside_ports(&self) -> Vec<&'a str> {
        let is_inside = |interface: &&Interface| matches!(&*interface.kind, "patch" | "internal");
        let ports = self.ports.iter();
        let outside = ports.filter(|(_, interfaces)| !interfaces.iter().any(is_inside));
        let names = outside.map(|(name, _)| *name);
        names.filter(|name| **name != *self.bridge.name).collect()
    }

    /// The ports other than the uplink that lead to hosts outside OVN, such as virtual machines and
    /// containers. Bonds are left out, and so are ports with a VLAN tag, which are not on the
    /// gateway routers' network.
    pub(super) fn other_ports(&self, uplink: &str) -> Vec<Arc<str>> {
        let outside = self.outside_ports().into_iter();
        let is_single = |name: &str| {
            self.ports
                .get(name)
                .is_some_and(|interfaces| interfaces.len() == 1)
        };
        let others = outside.filter(|name| {
            *name != uplink
                && self.is_system(name)
                && is_single(name)
                && self.rows.get(name).is_some_and(|port| !port.is_tagged)
        });
        others.take(MAX_OTHER_PORTS).map(Arc::from).collect()
    }

    /// The uplink's name: the port that `external_ids:bridge-uplink` names, else the only port of type
    /// system that does not face the host, else the port that has the bridge's name without `br`
    /// before it, else [`Self::dpdk_uplink`].
    pub(super) fn uplink(&self, faces_host: impl Fn(&str) -> bool) -> Result<&'a str, SkipReason> {
        let no_uplink = |reason| Err(SkipReason::NoUplink(reason));
        let name = if let Some(named) = self.bridge.external_ids.get("bridge-uplink") {
            let key = format!("external_ids:bridge-uplink names {named}, which is");
            match self.rows.get(&**named) {
                None => return no_uplink(format!("{key} not a port of this bridge")),
                Some(port)
                    if *named == self.bridge.name
                        || port.external_ids.contains_key(LOCALNET_PORT_KEY) =>
                {
                    return no_uplink(format!(
                        "{key} a patch port of OVN or the bridge's own port: it leads to no \
                         network outside"
                    ));
                }
                Some(_) => &**named,
            }
        } else {
            let named_after = self.bridge.name.strip_prefix("br").unwrap_or_default();
            let outside = self.outside_ports().into_iter();
            let (host, mut system): (Vec<_>, Vec<_>) = outside.partition(|name| faces_host(name));
            system.retain(|name| self.is_system(name));
            match system.as_slice() {
                [only] => *only,
                _ if self.ports.contains_key(named_after) => named_after,
                [] if let Some(name) = self.dpdk_uplink(&host) => name,
                [] if host.is_empty() => {
                    let reason = "it has no uplink: name one in \
                        external_ids:bridge-uplink, or add one port of type system";
                    return no_uplink(reason.to_owned());
                }
                [] => {
                    let host = host.join(", ");
                    return no_uplink(format!(
                        "it has no uplink beside {host}, which lead to the host: name the uplink \
                         in external_ids:bridge-uplink, and look at --host-representor and at \
                         phys_port_name"
                    ));
                }
                several => {
                    let several = several.join(", ");
                    return no_uplink(format!(
                        "its uplink is one of {several}: name it in external_ids:bridge-uplink"
                    ));
                }
            }
        };
        Ok(name)
    }

    /// On a bridge with DPDK ports, the only DPDK or patch port that leads neither to the host nor to OVN. NVIDIA's DPF
    /// sets no `bridge-uplink`.
    fn dpdk_uplink(&self, host: &[&str]) -> Option<&'a str> {
        self.dpdk_ports().next()?;
        let dpdk = self.dpdk_ports().filter(|name| !host.contains(name));
        let patches = self.foreign_patches().map(|(name, _)| name);
        exactly_one(dpdk.chain(patches))
    }

    /// The ports that have an interface of type `dpdk`.
    pub(super) fn dpdk_ports(&self) -> impl Iterator<Item = &'a str> {
        let ports = self.ports.iter();
        let ports =
            ports.filter(|(_, members)| members.iter().any(|member| &*member.kind == "dpdk"));
        ports.map(|(name, _)| *name)
    }

    /// The patch ports that belong to no localnet port of OVN.
    pub(super) fn foreign_patches(&self) -> impl Iterator<Item = (&'a str, &'a Interface)> {
        self.ports.iter().filter_map(|(name, interfaces)| {
            let patch = interfaces.first().filter(|first| &*first.kind == "patch")?;
            let is_localnet = self
                .rows
                .get(name)?
                .external_ids
                .contains_key(LOCALNET_PORT_KEY);
            if is_localnet {
                None
            } else {
                Some((*name, *patch))
            }
        })
    }

    /// Whether any port could have an eBPF program.
    pub(super) fn has_system_port(&self) -> bool {
        self.outside_ports().iter().any(|name| self.is_system(name))
    }

    /// Whether the port has interfaces, and the `type` of each is `system` or empty.
    fn is_system(&self, name: &str) -> bool {
        let interfaces = self.ports.get(name).map_or(&[][..], Vec::as_slice);
        let is_system = |interface: &&Interface| matches!(&*interface.kind, "" | "system");
        !interfaces.is_empty() && interfaces.iter().all(is_system)
    }
}

/// Returns the only item; `None` if there are none or several.
fn exactly_one<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    if items.next().is_some() {
        return None;
    }
    Some(first)
}
