//! Resolves uplinks that are Open vSwitch bonds or patch ports to their underlying network
//! interfaces.
//!
//! Flows match on the bridge port, but the eBPF program attaches to the underlying interfaces,
//! where frames may carry a different VLAN tag.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::policy::Policy;
use neighsteer_contract::words::names;

use super::{
    BridgeGroup, IngressPort, SkipReason,
    bridge_ports::BridgeView,
    uplink_path::{MAX_MEMBERS, UplinkPath},
};
use crate::model::rows::{Bridge, Interface, Port, Rows};

/// The VLAN ID that stands for untagged frames.
const UNTAGGED: u16 = 0;

/// An uplink port and the path behind it. The path is `None` for a plain interface.
pub(super) type Uplink = (IngressPort, Option<UplinkPath>);

/// Resolves the uplink port `name`, which may be a bond, a patch port or a plain interface.
pub(super) fn resolve(
    rows: &Rows,
    view: &BridgeView<'_>,
    name: &str,
) -> Result<Uplink, SkipReason> {
    let (uplink, mut path) = match view.port(name) {
        // A port with two or more interfaces is a bond.
        Some((port, members @ [_, _, ..])) => bond_uplink(port, members)?,
        Some((_, [patch])) if &*patch.kind == "patch" => {
            let path = path_behind_patch(rows, view, patch)?;
            (view.ingress_port(name)?, Some(path))
        }
        _ => (view.ingress_port(name)?, None),
    };
    if let Some((port, members)) = view.port(name)
        && view.dpdk_ports().any(|dpdk| dpdk == name)
    {
        let path = path.get_or_insert_with(|| UplinkPath::from_port(port, members));
        path.is_dpdk = true;
        path.not_counted = Some(UplinkPath::DPDK.to_owned());
    }
    Ok((uplink, path))
}

/// Resolves a bonded uplink. Each member has its own OpenFlow number, and we use the active
/// member's because `NORMAL` only accepts broadcasts from that one.
fn bond_uplink(port: &Port, members: &[&Interface]) -> Result<Uplink, SkipReason> {
    let mut candidates: Vec<_> = members.iter().take(MAX_MEMBERS).collect();
    // Put members with a working link first, starting with the active one.
    candidates.sort_by_key(|member| (member.is_link_down, member.mac_in_use != port.active_member));
    let mut ports = candidates.into_iter().filter_map(|member| {
        let name = Arc::clone(&member.name);
        let ofport = member.ofport?;
        Some(IngressPort { name, ofport })
    });
    let active = ports.next().ok_or_else(|| {
        let name = &port.name;
        SkipReason::Other(format!(
            "no member of the bond {name} has an OpenFlow number (yet)"
        ))
    })?;
    let path = UplinkPath {
        other_members: ports.collect(),
        ..UplinkPath::from_port(port, members)
    };
    Ok((active, Some(path)))
}

/// Finds a patch port's peer on another bridge.
fn find_patch_peer<'a>(
    rows: &'a Rows,
    view: &BridgeView<'_>,
    patch: &Interface,
) -> Option<(&'a Bridge, &'a Port)> {
    let is_peer = |interface: &Interface| Some(&interface.name) == patch.peer.as_ref();
    let has_peer = |port: &&Port| {
        port.interfaces
            .iter()
            .filter_map(|uuid| rows.interfaces.get(uuid))
            .any(is_peer)
    };
    rows.bridges
        .values()
        .filter(|bridge| bridge.name != view.bridge.name)
        .find_map(|bridge| {
            let mut ports = bridge.ports.iter().filter_map(|uuid| rows.ports.get(uuid));
            Some((bridge, ports.find(has_peer)?))
        })
}

/// Returns `true` if a DPDK port is reachable from `first` by following patch ports, without
/// passing back through `origin`.
fn leads_to_dpdk<'a>(rows: &'a Rows, origin: &'a Bridge, first: &'a Bridge) -> bool {
    let mut seen = BTreeSet::from([&origin.name, &first.name]);
    let mut pending = vec![first];
    while let Some(bridge) = pending.pop() {
        let view = BridgeView::new(rows, bridge);
        if view.has_dpdk_port() {
            return true;
        }
        let peers = view
            .non_ovn_patches()
            .filter_map(|(_, patch)| find_patch_peer(rows, &view, patch));
        for (bridge, _) in peers {
            if seen.insert(&bridge.name) {
                pending.push(bridge);
            }
        }
    }
    false
}

/// Follows the uplink `patch` to its peer bridge, and finds the physical port there.
fn path_behind_patch(
    rows: &Rows,
    view: &BridgeView<'_>,
    patch: &Interface,
) -> Result<UplinkPath, SkipReason> {
    let Some((bridge, peer)) = find_patch_peer(rows, view, patch) else {
        let name = &patch.name;
        return Err(SkipReason::NoUplink(format!(
            "its uplink {name} is a patch port whose options:peer is not on another bridge"
        )));
    };

    let peer_view = BridgeView::new(rows, bridge);
    let name = &bridge.name;
    let not_counted = |reason| UplinkPath {
        not_counted: Some(reason),
        ..UplinkPath::default()
    };
    let path = match peer_view.physical_port() {
        Some((port, interfaces)) => UplinkPath {
            peer_patch_vlans: peer.vlans.clone(),
            physical_port_vlans: port.vlans.clone(),
            ..UplinkPath::from_port(port, interfaces)
        },
        None if leads_to_dpdk(rows, view.bridge, bridge) => UplinkPath {
            is_dpdk: true,
            ..not_counted(UplinkPath::DPDK.to_owned())
        },
        None if peer_view.has_system_port() => not_counted(format!(
            "the uplink of bridge {name} is not known: specify a port of type system in its \
             external_ids:bridge-uplink"
        )),
        None => not_counted(format!("bridge {name} has no port of type system")),
    };
    Ok(UplinkPath {
        bridge: Some(Arc::clone(&bridge.name)),
        ..path
    })
}

/// Assigns each interface's eBPF counters to a single group. A bridge that contains the interface
/// directly takes priority, followed by the default bridge. Sets `not_counted` on groups that lose
/// out or whose on-wire VLAN is unknown.
pub(super) fn assign_interfaces(groups: &mut [BridgeGroup]) {
    let mut groups: Vec<_> = groups.iter_mut().collect();
    groups.sort_by_key(|group| {
        let is_behind_patch_port = group.physical_bridge().is_some();
        // `false` sorts first.
        (is_behind_patch_port, !group.is_default_bridge())
    });

    // Maps each interface to the bridge that its frames are counted for.
    let mut owners = BTreeMap::<Arc<str>, Arc<str>>::new();
    for group in groups {
        let conflict = group
            .counted_interfaces()
            .find_map(|name| owners.get_key_value(name));
        let vlan = group.gateway_vlan;
        if let Some(path) = &mut group.uplink_path {
            if let Some((interface, owner)) = conflict {
                path.not_counted = Some(format!(
                    "the eBPF program on {interface} already counts frames for bridge {owner}"
                ));
            } else if path.wire_tag(vlan.unwrap_or(UNTAGGED)).is_none()
                && let Some(bridge) = &path.bridge
            {
                let frames = vlan.map_or("untagged frames".into(), |id| format!("VLAN {id}"));
                path.not_counted = Some(format!(
                    "a port of bridge {bridge} has vlan_mode dot1q-tunnel, or does not carry \
                     {frames}"
                ));
            }
        }
        let counted = group.counted_interfaces();
        owners.extend(counted.map(|name| (Arc::clone(name), Arc::clone(&group.bridge))));
    }
}

impl BridgeGroup {
    /// Returns the uplink's display name. For a bond, this is the bond name rather than the active
    /// member.
    #[must_use]
    pub fn uplink_name(&self) -> &Arc<str> {
        self.uplink_path
            .as_ref()
            .filter(|path| path.bridge.is_none())
            .and_then(|path| path.bond.as_ref())
            .unwrap_or(&self.uplink.name)
    }

    /// Returns the peer bridge if the uplink is a patch port.
    #[must_use]
    pub fn physical_bridge(&self) -> Option<&Arc<str>> {
        self.uplink_path.as_ref()?.bridge.as_ref()
    }

    /// Iterates over the network interfaces backing the uplink. Skips missing devices, but includes
    /// ones that have lost carrier.
    pub fn uplink_interfaces(&self) -> impl Iterator<Item = &Arc<str>> {
        let plain_uplink = match self.uplink_path {
            None => Some(&self.uplink.name),
            Some(_) => None,
        };
        let underlying = self
            .uplink_path
            .iter()
            .flat_map(|path| &path.interfaces)
            .filter(|interface| interface.exists)
            .map(|interface| &interface.name);
        plain_uplink.into_iter().chain(underlying)
    }

    /// Iterates over the interfaces on which eBPF counts frames for this group. This is either all
    /// uplink interfaces or none.
    pub fn counted_interfaces(&self) -> impl Iterator<Item = &Arc<str>> {
        let is_counted = self
            .uplink_path
            .as_ref()
            .is_none_or(|path| path.not_counted.is_none());
        let interfaces = if is_counted {
            Some(self.uplink_interfaces())
        } else {
            None
        };
        interfaces.into_iter().flatten()
    }

    /// Whether the uplink is a DPDK port, or leads to one.
    #[must_use]
    pub fn is_dpdk(&self) -> bool {
        self.uplink_path.as_ref().is_some_and(|path| path.is_dpdk)
    }

    /// The host's representor, unless DPDK hides its frames from an eBPF program.
    #[must_use]
    pub fn counted_representor(&self) -> Option<&Arc<str>> {
        if self.is_dpdk() {
            return None;
        }
        self.host.representor()
    }

    /// Whether the bridge uses the kernel's datapath.
    #[must_use]
    pub fn has_kernel_datapath(&self) -> bool {
        matches!(&*self.datapath_type, "" | "system")
    }

    /// Returns the VLAN tag that router traffic carries on the wire. Returns `None` if it is
    /// untagged, or if the peer bridge drops it or uses an unsupported VLAN mode.
    #[must_use]
    pub fn wire_vlan(&self) -> Option<u16> {
        match &self.uplink_path {
            Some(path) => path
                .wire_tag(self.gateway_vlan.unwrap_or(UNTAGGED))
                .filter(|tag| *tag != UNTAGGED),
            None => self.gateway_vlan,
        }
    }

    /// Returns the policy for the eBPF frame classifier, adjusted to use the on-wire VLAN.
    #[must_use]
    pub fn wire_policy(&self) -> Policy {
        Policy {
            gateway_vlan: self.wire_vlan(),
            ..self.policy()
        }
    }

    /// Translates an on-wire VLAN (0 if untagged) to the VLAN seen on this bridge. Returns `None`
    /// if such frames don't reach the bridge.
    #[must_use]
    pub fn vlan_from_wire(&self, vlan: u16) -> Option<u16> {
        match &self.uplink_path {
            Some(path) => path
                .peer_patch_vlans
                .egress_tag(path.physical_port_vlans.ingress_vlan(vlan)?),
            None => Some(vlan),
        }
    }

    /// Formats the uplink and its path, e.g. `patch-ex-to-phy to bridge br-phy, bond bond0 of eth0,
    /// eth1 (no carrier)`.
    #[must_use]
    pub fn describe_uplink(&self) -> String {
        let name = self.uplink_name();
        let Some(path) = &self.uplink_path else {
            return name.to_string();
        };
        let interfaces = names(path.interfaces.iter().map(|interface| {
            if !interface.exists {
                format!("{} (missing)", interface.name)
            } else if !interface.has_carrier {
                format!("{} (no carrier)", interface.name)
            } else {
                interface.name.to_string()
            }
        }));

        let Some(bridge) = &path.bridge else {
            return match path.bond {
                Some(_) => format!("bond {name} of {interfaces}"),
                None => interfaces,
            };
        };
        let underlying = match &path.bond {
            Some(bond) => format!(", bond {bond} of {interfaces}"),
            None if interfaces.is_empty() => String::new(),
            None => format!(", interface {interfaces}"),
        };
        let vlan = self
            .wire_vlan()
            .filter(|id| Some(*id) != self.gateway_vlan)
            .map(|id| format!(", VLAN {id}"))
            .unwrap_or_default();
        format!("{name} to bridge {bridge}{vlan}{underlying}")
    }
}
