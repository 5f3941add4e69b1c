//! Uplinks that are not one network interface: a patch port to another bridge, or an Open vSwitch bond.
//!
//! Flows match the port of the group's bridge. The eBPF program runs on the network interfaces behind it, where a frame
//! may have another VLAN tag.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::Policy;

use super::{
    BridgeGroup, IngressPort, SkipReason,
    bridge_ports::BridgeView,
    uplink_path::{MAX_MEMBERS, UplinkPath},
};
use crate::{
    base::text::names,
    model::rows::{Bridge, Interface, Port, Rows},
};

/// A group's uplink, and its path unless it is one network interface.
pub(super) type Uplink = (IngressPort, Option<UplinkPath>);

/// Describes the bridge's port `name` as an uplink: a bond, a patch port or a plain interface.
pub(super) fn of_port(
    rows: &Rows,
    view: &BridgeView<'_>,
    name: &str,
) -> Result<Uplink, SkipReason> {
    let (uplink, mut path) = match view.port(name) {
        Some((port, members @ [_, _, ..])) => bond_uplink(port, members)?,
        Some((_, [patch])) if &*patch.kind == "patch" => {
            let path = path_behind_patch(rows, view, patch)?;
            (view.numbered(name)?, Some(path))
        }
        _ => (view.numbered(name)?, None),
    };
    if let Some((port, members)) = view.port(name)
        && view.dpdk_ports().any(|dpdk| dpdk == name)
    {
        let path = path.get_or_insert_with(|| UplinkPath::through(port, members));
        path.is_dpdk = true;
        path.not_counted = Some(UplinkPath::DPDK.to_owned());
    }
    Ok((uplink, path))
}

/// Describes a bond as an uplink. Each member has an OpenFlow number of its own. The active member
/// stands for the bond, because `NORMAL` accepts broadcast frames only from it.
fn bond_uplink(port: &Port, members: &[&Interface]) -> Result<Uplink, SkipReason> {
    let mut numbered: Vec<_> = members.iter().take(MAX_MEMBERS).collect();
    numbered.sort_by_key(|member| (member.is_link_down, member.mac_in_use != port.active_member));
    let mut ports = numbered.into_iter().filter_map(|member| {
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
        ..UplinkPath::through(port, members)
    };
    Ok((active, Some(path)))
}

/// A patch port's peer on another bridge.
fn peer_of<'a>(
    rows: &'a Rows,
    view: &BridgeView<'_>,
    patch: &Interface,
) -> Option<(&'a Bridge, &'a Port)> {
    let is_peer = |interface: &Interface| Some(&interface.name) == patch.peer.as_ref();
    let has_peer = |port: &&Port| {
        let interfaces = port.interfaces.iter();
        interfaces
            .filter_map(|uuid| rows.interfaces.get(uuid))
            .any(is_peer)
    };
    let mut others = rows
        .bridges
        .values()
        .filter(|bridge| bridge.name != view.bridge.name);
    others.find_map(|bridge| {
        let mut ports = bridge.ports.iter().filter_map(|uuid| rows.ports.get(uuid));
        Some((bridge, ports.find(has_peer)?))
    })
}

/// Whether `first` or a bridge behind its patch ports has a DPDK port. The search does not return to `own`.
fn leads_to_dpdk<'a>(rows: &'a Rows, own: &'a Bridge, first: &'a Bridge) -> bool {
    let mut seen = BTreeSet::from([&own.name, &first.name]);
    let mut pending = vec![first];
    while let Some(bridge) = pending.pop() {
        let view = BridgeView::new(rows, bridge);
        if view.dpdk_ports().next().is_some() {
            return true;
        }
        let peers = view
            .foreign_patches()
            .filter_map(|(_, patch)| peer_of(rows, &view, patch));
        for (bridge, _) in peers {
            if seen.insert(&bridge.name) {
                pending.push(bridge);
            }
        }
    }
    false
}

fn path_behind_patch(
    rows: &Rows,
    view: &BridgeView<'_>,
    patch: &Interface,
) -> Result<UplinkPath, SkipReason> {
    let Some((bridge, peer)) = peer_of(rows, view, patch) else {
        let name = &patch.name;
        return Err(SkipReason::NoUplink(format!(
            "its uplink {name} is a patch port whose options:peer is on no other bridge"
        )));
    };

    let own = view.bridge;
    let view = BridgeView::new(rows, bridge);
    let name = &bridge.name;
    let not_counted = |reason| UplinkPath {
        not_counted: Some(reason),
        ..UplinkPath::default()
    };
    let path = match view.physical_port() {
        Some((port, interfaces)) => UplinkPath {
            inner: peer.vlans.clone(),
            outer: port.vlans.clone(),
            ..UplinkPath::through(port, interfaces)
        },
        None if leads_to_dpdk(rows, own, bridge) => UplinkPath {
            is_dpdk: true,
            ..not_counted(UplinkPath::DPDK.to_owned())
        },
        None if view.has_system_port() => not_counted(format!(
            "the uplink of bridge {name} is not known: name a port of type system in its \
             external_ids:bridge-uplink"
        )),
        None => not_counted(format!("bridge {name} has no port of type system")),
    };
    Ok(UplinkPath {
        bridge: Some(Arc::clone(&bridge.name)),
        ..path
    })
}

/// Sets `not_counted` for each group whose VLAN on the wire is unknown, or whose interface counts for another bridge.
/// The bridge with the interface as a port goes first, then the default network's.
pub(super) fn assign_interfaces(groups: &mut [BridgeGroup]) {
    let mut groups: Vec<_> = groups.iter_mut().collect();
    groups.sort_by_key(|group| {
        (
            group.physical_bridge().is_some(),
            !group.is_default_bridge(),
        )
    });

    let mut owners = BTreeMap::<Arc<str>, Arc<str>>::new();
    for group in groups {
        let taken = group
            .counted_interfaces()
            .find_map(|name| owners.get_key_value(name));
        let vlan = group.gateway_vlan;
        if let Some(path) = &mut group.uplink_path {
            if let Some((interface, owner)) = taken {
                path.not_counted = Some(format!(
                    "the eBPF program on {interface} counts for bridge {owner}"
                ));
            } else if let (None, Some(bridge)) = (path.wire_tag(vlan.unwrap_or(0)), &path.bridge) {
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
    /// The uplink's name for display: the bond's name if the uplink is a bond's active member.
    #[must_use]
    pub fn uplink_name(&self) -> &Arc<str> {
        let own = self
            .uplink_path
            .as_ref()
            .filter(|path| path.bridge.is_none());
        let bond = own.and_then(|path| path.bond.as_ref());
        bond.unwrap_or(&self.uplink.name)
    }

    /// The bridge behind an uplink that is a patch port.
    #[must_use]
    pub fn physical_bridge(&self) -> Option<&Arc<str>> {
        self.uplink_path.as_ref()?.bridge.as_ref()
    }

    /// The uplink itself or, for a bond or a patch port, the network interfaces behind it. Missing devices are left
    /// out; those without a carrier are not.
    pub fn uplink_interfaces(&self) -> impl Iterator<Item = &Arc<str>> {
        let plain_uplink = match self.uplink_path {
            None => Some(&self.uplink.name),
            Some(_) => None,
        };
        let behind = self.uplink_path.iter().flat_map(|path| &path.interfaces);
        let behind = behind
            .filter(|interface| interface.exists)
            .map(|interface| &interface.name);
        plain_uplink.into_iter().chain(behind)
    }

    /// The uplink's interfaces whose eBPF programs count this group's frames: all or none.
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
    #[doc(hidden)]
    #[must_use]
    pub fn is_dpdk(&self) -> bool {
        self.uplink_path.as_ref().is_some_and(|path| path.is_dpdk)
    }

    /// The host's representor, unless DPDK hides its frames from an eBPF program.
    #[doc(hidden)]
    #[must_use]
    pub fn counted_representor(&self) -> Option<&Arc<str>> {
        if self.is_dpdk() {
            return None;
        }
        self.host.representor()
    }

    /// Whether the bridge uses the kernel's datapath.
    #[doc(hidden)]
    #[must_use]
    pub fn has_kernel_datapath(&self) -> bool {
        matches!(&*self.datapath_type, "" | "system")
    }

    /// The VLAN tag of the routers' frames on the uplink's interfaces. `None` if they are untagged, or if the bridge
    /// behind a patch port drops them or has an unsupported VLAN mode.
    #[must_use]
    pub fn wire_vlan(&self) -> Option<u16> {
        match &self.uplink_path {
            Some(path) => path
                .wire_tag(self.gateway_vlan.unwrap_or(0))
                .filter(|tag| *tag != 0),
            None => self.gateway_vlan,
        }
    }

    /// The group's settings for the eBPF frame classifier, with the VLAN that frames have on the uplink's interfaces.
    #[must_use]
    pub fn wire_policy(&self) -> Policy {
        Policy {
            gateway_vlan: self.wire_vlan(),
            ..self.policy()
        }
    }

    /// Translates a frame's VLAN on the uplink's interfaces into its VLAN on this bridge; 0 is
    /// untagged. `None` if the frame does not reach this bridge.
    #[must_use]
    pub fn vlan_from_wire(&self, vlan: u16) -> Option<u16> {
        match &self.uplink_path {
            Some(path) => path.inner.tag_of(path.outer.vlan_of(vlan)?),
            None => Some(vlan),
        }
    }

    /// The uplink and its path, such as `patch-ex-to-phy to bridge br-phy, bond bond0 of eth0, eth1 (no carrier)`.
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
        let behind = match &path.bond {
            Some(bond) => format!(", bond {bond} of {interfaces}"),
            None if interfaces.is_empty() => String::new(),
            None => format!(", interface {interfaces}"),
        };
        let vlan = self.wire_vlan().filter(|id| Some(*id) != self.gateway_vlan);
        let vlan = vlan.map(|id| format!(", VLAN {id}")).unwrap_or_default();
        format!("{name} to bridge {bridge}{vlan}{behind}")
    }
}
