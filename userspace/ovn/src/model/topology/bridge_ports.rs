//! Indexes a bridge's Open vSwitch rows in order to look up its uplink, patch ports and MAC.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::{Mac, OfPort};

use super::{IngressPort, SkipReason};
use crate::model::{
    constants::LOCALNET_PORT_KEY,
    rows::{Bridge, Interface, Port, Rows},
};

/// The maximum number of ports that [`BridgeView::other_ports`] returns.
const MAX_OTHER_PORTS: usize = 16;

/// A bridge with its ports and interfaces indexed by port name.
pub(super) struct BridgeView<'a> {
    pub(super) bridge: &'a Bridge,
    /// Each port's interfaces, keyed by port name.
    interfaces_by_port: BTreeMap<&'a str, Vec<&'a Interface>>,
    port_rows: BTreeMap<&'a str, &'a Port>,
    /// Patch port names, keyed by localnet port.
    pub(super) patches_by_localnet: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> BridgeView<'a> {
    pub(super) fn new(rows: &'a Rows, bridge: &'a Bridge) -> Self {
        let mut interfaces_by_port = BTreeMap::new();
        let mut port_rows = BTreeMap::new();
        let mut patches_by_localnet: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for port in bridge.ports.iter().filter_map(|uuid| rows.ports.get(uuid)) {
            let mut interfaces: Vec<_> = port
                .interfaces
                .iter()
                .filter_map(|uuid| rows.interfaces.get(uuid))
                .collect();
            interfaces.sort_by_key(|interface| &interface.name);
            interfaces_by_port.insert(&*port.name, interfaces);
            port_rows.insert(&*port.name, port);
            if let Some(localnet) = port.external_ids.get(LOCALNET_PORT_KEY) {
                patches_by_localnet
                    .entry(localnet)
                    .or_default()
                    .insert(&port.name);
            }
        }
        Self {
            bridge,
            interfaces_by_port,
            port_rows,
            patches_by_localnet,
        }
    }

    /// Finds the patch port that ovn-controller created for `localnet`.
    pub(super) fn patch_port(&self, localnet: &str) -> Result<IngressPort, SkipReason> {
        let names = self.patches_by_localnet.get(localnet).into_iter().flatten();
        let ports_found = match names.copied().collect::<Vec<_>>().as_slice() {
            [] => "no patch port".to_owned(),
            [name] => return self.ingress_port(name),
            several => format!("{} ports", several.len()),
        };
        let bridge = &self.bridge.name;
        Err(SkipReason::Other(format!(
            "bridge {bridge} has {ports_found} for the localnet port {localnet}"
        )))
    }

    /// Returns a port along with its interfaces, sorted by name.
    pub(super) fn port(&self, name: &str) -> Option<(&'a Port, &[&'a Interface])> {
        Some((
            self.port_rows.get(name)?,
            self.interfaces_by_port.get(name)?,
        ))
    }

    /// Finds the physical port on a bridge that sits behind a patch uplink. Uses that bridge's
    /// uplink, falling back to its only bond. Returns `None` unless the result is a system port.
    pub(super) fn physical_port(&self) -> Option<(&'a Port, &[&'a Interface])> {
        let only_bond = || {
            let bonds = self
                .interfaces_by_port
                .iter()
                .filter(|(_, interfaces)| interfaces.len() > 1);
            exactly_one(bonds).map(|(name, _)| *name)
        };
        let no_port_faces_host = |_: &str| false;
        let name = self.uplink(no_port_faces_host).ok().or_else(only_bond)?;
        if !self.is_system(name) {
            return None;
        }
        self.port(name)
    }

    /// Returns the interface name and OpenFlow number for a port. Fails for bonds.
    pub(super) fn ingress_port(&self, name: &str) -> Result<IngressPort, SkipReason> {
        let found = match self.interfaces_by_port.get(name).map(Vec::as_slice) {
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

    /// Returns the local port's MAC from `mac_in_use`, falling back to `other_config:hwaddr`.
    pub(super) fn mac(&self) -> Option<Mac> {
        self.interfaces_by_port
            .get(&*self.bridge.name)
            .into_iter()
            .flatten()
            .filter(|interface| interface.name == self.bridge.name)
            .find_map(|interface| interface.mac_in_use)
            .or_else(|| Mac::from_column(self.bridge.other_config.get("hwaddr")?).ok())
    }

    /// Returns all ports except patch and internal ports. This includes the uplink and, on a DPU,
    /// the host representors.
    pub(super) fn device_ports(&self) -> Vec<&'a str> {
        let is_internal = |interface: &&Interface| matches!(&*interface.kind, "patch" | "internal");
        self.interfaces_by_port
            .iter()
            .filter(|(_, interfaces)| !interfaces.iter().any(is_internal))
            .map(|(name, _)| *name)
            .filter(|name| **name != *self.bridge.name)
            .collect()
    }

    /// Iterates over all ports except patch ports.
    pub(super) fn non_patch_ports(&self) -> impl Iterator<Item = &'a str> {
        self.interfaces_by_port
            .iter()
            .filter(|(_, members)| members.iter().any(|member| &*member.kind != "patch"))
            .map(|(name, _)| *name)
    }

    /// Finds the port with this OpenFlow number, unless it is a patch port to OVN.
    pub(super) fn non_ovn_port(&self, ofport: OfPort) -> Option<&'a str> {
        let (name, _) = self
            .interfaces_by_port
            .iter()
            .find(|(_, members)| members.iter().any(|member| member.ofport == Some(ofport)))?;
        let ids = &self.port_rows.get(name)?.external_ids;
        (!ids.contains_key(LOCALNET_PORT_KEY)).then_some(*name)
    }

    /// Returns non-uplink ports for hosts outside OVN, such as VMs and containers. Excludes bonds,
    /// as well as VLAN-tagged ports since they aren't on the gateway routers' network.
    pub(super) fn other_ports(&self, uplink: &str) -> Vec<Arc<str>> {
        let has_one_interface = |name: &str| {
            self.interfaces_by_port
                .get(name)
                .is_some_and(|interfaces| interfaces.len() == 1)
        };
        self.device_ports()
            .into_iter()
            .filter(|name| {
                *name != uplink
                    && self.is_system(name)
                    && has_one_interface(name)
                    && self.port_rows.get(name).is_some_and(|port| !port.is_tagged)
            })
            .take(MAX_OTHER_PORTS)
            .map(Arc::from)
            .collect()
    }

    /// Determines which port is the uplink.
    ///
    /// `external_ids:bridge-uplink` takes precedence. Otherwise we look for a single system port
    /// that doesn't face the host, then for the port the bridge is named after (`eth0` for
    /// `breth0`), and finally try [`Self::dpdk_uplink`].
    pub(super) fn uplink(&self, faces_host: impl Fn(&str) -> bool) -> Result<&'a str, SkipReason> {
        let uplink = match self.bridge.external_ids.get("bridge-uplink") {
            Some(name) => self.configured_uplink(name),
            None => self.inferred_uplink(faces_host),
        };
        uplink.map_err(SkipReason::NoUplink)
    }

    /// Checks that the port named in `external_ids:bridge-uplink` can be an uplink.
    fn configured_uplink(&self, configured_name: &'a str) -> Result<&'a str, String> {
        let message_prefix =
            format!("external_ids:bridge-uplink names {configured_name}, which is");
        let Some(port) = self.port_rows.get(configured_name) else {
            return Err(format!("{message_prefix} not a port of this bridge"));
        };
        if configured_name == self.bridge.name.as_ref()
            || port.external_ids.contains_key(LOCALNET_PORT_KEY)
        {
            return Err(format!(
                "{message_prefix} a patch port to OVN or the bridge's own port: it does not lead \
                 to an external network"
            ));
        }
        Ok(configured_name)
    }

    /// Infers the uplink of a bridge without `external_ids:bridge-uplink`.
    fn inferred_uplink(&self, faces_host: impl Fn(&str) -> bool) -> Result<&'a str, String> {
        let implied_name = self.bridge.name.strip_prefix("br").unwrap_or_default();
        let devices = self.device_ports().into_iter();
        let (host_ports, mut system_ports): (Vec<_>, Vec<_>) =
            devices.partition(|name| faces_host(name));
        system_ports.retain(|name| self.is_system(name));
        let name = match system_ports.as_slice() {
            [only] => *only,
            _ if self.interfaces_by_port.contains_key(implied_name) => implied_name,
            [] if let Some(name) = self.dpdk_uplink(&host_ports) => name,
            [] if host_ports.is_empty() => {
                let reason = "it has no uplink: set one in \
                    external_ids:bridge-uplink, or add one port of type system";
                return Err(reason.to_owned());
            }
            [] => {
                let host = host_ports.join(", ");
                return Err(format!(
                    "it has no uplink, only host-facing ports ({host}): name the uplink \
                     in external_ids:bridge-uplink, and check --host-representor and \
                     phys_port_name"
                ));
            }
            several => {
                let several = several.join(", ");
                return Err(format!(
                    "its uplink is one of {several}: specify which in external_ids:bridge-uplink"
                ));
            }
        };
        Ok(name)
    }

    /// Infers the uplink on a DPDK bridge, since NVIDIA DPF doesn't set `bridge-uplink`. There must
    /// be exactly one DPDK or patch port that isn't connected to the host or OVN.
    fn dpdk_uplink(&self, host_ports: &[&str]) -> Option<&'a str> {
        if !self.has_dpdk_port() {
            return None;
        }
        let dpdk = self.dpdk_ports().filter(|name| !host_ports.contains(name));
        let patches = self.non_ovn_patches().map(|(name, _)| name);
        exactly_one(dpdk.chain(patches))
    }

    /// Whether the bridge has one of [`Self::dpdk_ports`].
    pub(super) fn has_dpdk_port(&self) -> bool {
        self.dpdk_ports().next().is_some()
    }

    /// The ports that have an interface of type `dpdk`, or of OVS-DOCA's equivalent, `doca`.
    pub(super) fn dpdk_ports(&self) -> impl Iterator<Item = &'a str> {
        let is_dpdk = |interface: &&Interface| matches!(&*interface.kind, "dpdk" | "doca");
        self.interfaces_by_port
            .iter()
            .filter(move |(_, members)| members.iter().any(is_dpdk))
            .map(|(name, _)| *name)
    }

    /// Iterates over patch ports that aren't associated with an OVN localnet port.
    pub(super) fn non_ovn_patches(&self) -> impl Iterator<Item = (&'a str, &'a Interface)> {
        self.interfaces_by_port
            .iter()
            .filter_map(|(name, interfaces)| {
                let patch = interfaces.first().filter(|first| &*first.kind == "patch")?;
                let is_localnet = self
                    .port_rows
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

    /// Returns `true` if there is a port that an eBPF program could attach to.
    pub(super) fn has_system_port(&self) -> bool {
        self.device_ports().iter().any(|name| self.is_system(name))
    }

    /// Returns `true` if the port has interfaces and they all have a `system` or empty `type`.
    fn is_system(&self, name: &str) -> bool {
        let interfaces = self
            .interfaces_by_port
            .get(name)
            .map_or(&[][..], Vec::as_slice);
        let is_system = |interface: &&Interface| matches!(&*interface.kind, "" | "system");
        !interfaces.is_empty() && interfaces.iter().all(is_system)
    }
}

/// Returns the item if the iterator yields exactly one.
fn exactly_one<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    if items.next().is_some() {
        return None;
    }
    Some(first)
}
