//! Tracks OVN's flows on the integration bridge and derives the shared lookup's flows from them.
//!
//! The shared lookup lets a follower router without a MAC binding use the source router's binding.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_openflow::{
    ids::Cookie,
    pipeline_flow::{Field, Fields, PipelineEvent, PipelineFlow},
};

use super::{
    lookup_flows::{
        self, COOKIE, FOLLOWER_TABLE, LEASE_TABLE, REPORT_TABLE, SOURCE_TABLE, lookup_miss_match,
    },
    ovn_flows::{DYNAMIC_PRIORITY, PortKeys, lookup_fields, matched_next_hop, packet_next_hop},
    used_pairs::{MeterCounts, UsedPairs},
    wanted::Groups,
};
use crate::{base::time::Millis, steering::plan::LEASE_COOKIE};

/// OVN keeps the next hop within registers 0 to 7.
const NEXT_HOP_REGISTER_COUNT: u8 = 8;

/// Why the shared lookup is not in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// None of the sources has any flows.
    #[error("ovn-controller has not installed the flows of the gateway routers")]
    NoRouterFlows,
    /// The source lacks a `get_arp` flow in a recognised form.
    #[error("this OVN version looks up MAC bindings in an unknown way")]
    NoBindingTable,
    /// A table or match that we need is already in use.
    #[error("another program has flows in table {0} of the integration bridge")]
    TableTaken(u8),
    /// Our flows were deleted, for example by an ovn-controller restart. OVN's table layout may
    /// have changed.
    #[error("the lookup's flows were deleted from the integration bridge")]
    FlowsDeleted,
    /// A [`Check`] has failed.
    #[error(
        "a trace shows that followers do not get the source's bindings from table {0} of the \
         integration bridge"
    )]
    CheckFailed(u8),
}

/// A source's flows in OVN's MAC binding table.
#[derive(Debug, Default)]
struct Bindings {
    dynamic: BTreeSet<IpAddr>,
    /// Static and EVPN bindings, with their priorities. These only apply to the source.
    source_only: BTreeSet<(IpAddr, u16)>,
}

/// The tunnel keys that identify a group's routers on the integration bridge.
#[derive(Debug)]
struct Routers {
    source: PortKeys,
    followers: BTreeMap<PortKeys, Arc<str>>,
}

/// The state of the integration bridge, as reported by the flow monitors on one connection.
#[derive(Debug, Default)]
pub struct Lookup {
    /// OVN's logical-to-physical table.
    port_table: u8,
    /// OVN's MAC binding table.
    binding_table: u8,
    /// The first of the four registers that hold an IPv6 next hop.
    ipv6_register: u8,
    /// The table and match of each monitor that `next_monitor` has returned.
    monitors: BTreeSet<(u8, Fields)>,
    /// The cookie of each port's flow in `port_table`, which identifies its `Port_Binding` row.
    port_cookies: BTreeMap<PortKeys, Cookie>,
    bindings: BTreeMap<PortKeys, Bindings>,
    /// The routers on each external bridge, by bridge name.
    routers: BTreeMap<Arc<str>, Routers>,
    /// Which followers use the lookup for which neighbours.
    lookup_usage: UsedPairs,
    meter_counts: MeterCounts,
    /// Our flows on the bridge. Flows installed by a previous agent are stored without their
    /// actions.
    pub installed: BTreeSet<PipelineFlow>,
}

impl Lookup {
    /// Creates an empty state for the given OVN table numbers.
    #[must_use]
    pub fn new(port_table: u8, binding_table: u8) -> Self {
        Self {
            port_table,
            binding_table,
            ..Self::default()
        }
    }

    /// Resolves the routers' tunnel keys. Routers are skipped until their port has a flow.
    pub fn set_groups(&mut self, groups: &Groups) {
        let mut by_cookie = HashMap::new();
        for (keys, cookie) in &self.port_cookies {
            // Ignore colliding cookies, since the wrong key would read another router's table.
            by_cookie
                .entry(cookie)
                .and_modify(|keys| *keys = None)
                .or_insert(Some(*keys));
        }
        let keys_for_cookie = |cookie| by_cookie.get(cookie).copied().flatten();

        self.routers.clear();
        for (bridge, group) in groups {
            let Some(source) = keys_for_cookie(&group.source) else {
                continue;
            };
            let followers: BTreeMap<_, _> = group
                .followers
                .iter()
                .filter_map(|(port, cookie)| Some((keys_for_cookie(cookie)?, Arc::clone(port))))
                .collect();
            if !followers.is_empty() {
                self.routers
                    .insert(Arc::clone(bridge), Routers { source, followers });
            }
        }
    }

    /// Returns the table and match for the next flow monitor to add.
    pub fn next_monitor(&mut self) -> Option<(u8, Fields)> {
        let whole_table = |table| (table, Fields::new());
        let sources = self.routers.values().map(|routers| routers.source.fields());
        let mut wanted_monitors = [
            whole_table(self.port_table),
            (self.binding_table, lookup_miss_match()),
        ]
        .into_iter()
        .chain(sources.map(|fields| (self.binding_table, fields)))
        .chain([FOLLOWER_TABLE, SOURCE_TABLE, REPORT_TABLE, LEASE_TABLE].map(whole_table));
        let monitor = wanted_monitors.find(|monitor| !self.monitors.contains(monitor))?;
        self.monitors.insert(monitor.clone());
        Some(monitor)
    }

    /// Applies a flow monitor's event or a packet-in. Returns whether the flows have to be planned
    /// again.
    ///
    /// # Errors
    /// Fails if the lookup must be torn down and set up again on a new connection.
    pub fn apply(&mut self, event: PipelineEvent, now: Millis) -> Result<bool, LookupError> {
        let (flow, is_present) = match event {
            PipelineEvent::Present(flow) => (flow, true),
            PipelineEvent::Deleted(flow) => (flow, false),
            PipelineEvent::PacketIn(fields) => {
                self.apply_packet_in(&fields, now);
                return Ok(false);
            }
        };

        // One of our own flows.
        if matches!(flow.cookie, COOKIE | LEASE_COOKIE) {
            if !is_present {
                return Err(LookupError::FlowsDeleted);
            }
            return Ok(self.installed.insert(flow));
        }
        // OVN's output flow for a port, which links the port's cookie to its tunnel keys.
        if flow.table == self.port_table {
            let Some(keys) = PortKeys::from_output_flow(&flow) else {
                return Ok(false);
            };
            let has_changed = if is_present {
                self.port_cookies.insert(keys, flow.cookie) != Some(flow.cookie)
            } else {
                self.port_cookies.remove(&keys).is_some()
            };
            return Ok(has_changed);
        }
        // One of a source's MAC bindings.
        if flow.table == self.binding_table
            && let Some(source) = PortKeys::from_fields(&flow.fields)
        {
            return Ok(self.apply_binding(source, &flow, is_present));
        }
        Err(LookupError::TableTaken(flow.table))
    }

    fn apply_packet_in(&mut self, fields: &Fields, now: Millis) {
        let (Some(follower), Some(ip)) = (
            PortKeys::from_fields(fields),
            packet_next_hop(fields, self.ipv6_register),
        ) else {
            return;
        };
        self.meter_counts.record_packet_in(follower, now);
        let mut sources = self.bindings.values();
        if sources.any(|source| source.dynamic.contains(&ip)) {
            self.lookup_usage.record_packet_in(follower, ip, now);
        }
    }

    /// Returns whether packet-ins have exceeded the meter rate since the last call. If so, the
    /// meter may be gone: on startup, ovn-controller deletes all meters a few seconds before it
    /// deletes the flows.
    pub fn take_meter_exceeded(&mut self) -> bool {
        std::mem::take(&mut self.meter_counts.is_exceeded)
    }

    /// Records a change to one of the source's binding flows. Returns whether that affects the
    /// exceptions, the addresses whose binding followers must not share.
    fn apply_binding(&mut self, source: PortKeys, flow: &PipelineFlow, is_present: bool) -> bool {
        let Some((ip, register)) = matched_next_hop(&flow.fields) else {
            return false;
        };
        let Bindings {
            dynamic,
            source_only,
        } = self.bindings.entry(source).or_default();
        match (flow.priority, is_present) {
            (DYNAMIC_PRIORITY, true) => dynamic.insert(ip),
            (DYNAMIC_PRIORITY, false) => dynamic.remove(&ip),
            (priority, true) => source_only.insert((ip, priority)),
            (priority, false) => source_only.remove(&(ip, priority)),
        };
        // IPv6 exception flows must match the same registers as this OVN version.
        if ip.is_ipv6() && self.ipv6_register != register {
            self.ipv6_register = register;
            return true;
        }
        flow.priority != DYNAMIC_PRIORITY
    }

    /// The flows that the bridge should have.
    ///
    /// # Errors
    /// Fails if OVN has not installed flows for any group. Ours must not be installed first,
    /// because ovnkube would mistake them for a sign that ovn-controller is ready.
    pub fn flows(&self, groups: &Groups) -> Result<BTreeSet<PipelineFlow>, LookupError> {
        if self.routers.is_empty() {
            return Err(LookupError::NoRouterFlows);
        }
        let mut flows = BTreeSet::from(lookup_flows::common_flows(self.binding_table));
        flows.extend(lookup_flows::lease_and_spacer(self.binding_table));
        for (bridge, group) in groups {
            let Some(Routers { source, followers }) = self.routers.get(bridge) else {
                continue;
            };
            for (keys, port) in followers {
                flows.insert(lookup_flows::follower_flow(*keys, *source));
                // The report flow sends packet-ins, so that the mirror can give the follower its
                // own rows. They are turned off while the follower cannot receive rows.
                if !group.followers_without_packet_ins.contains(port) {
                    flows.insert(lookup_flows::report_flow(*keys));
                }
            }

            let mut exceptions = group.exceptions.clone();
            if let Some(bindings) = self.bindings.get(source) {
                exceptions.extend(bindings.source_only.iter().map(|(ip, _)| (*ip, None)));
            }
            for (ip, mac) in exceptions {
                let neighbour_match = lookup_fields(*source, ip, self.ipv6_register);
                flows.insert(lookup_flows::exception_flow(neighbour_match, mac));
            }
        }
        Ok(flows)
    }

    /// Returns the `(deletions, additions)` needed to install `flows`. `reinstall_all` re-adds
    /// flows that are already installed. Additions always include the lease, so that every flow is
    /// removed when the lease expires.
    #[must_use]
    pub fn changes<'a>(
        &'a self,
        flows: &'a BTreeSet<PipelineFlow>,
        reinstall_all: bool,
    ) -> (Vec<&'a PipelineFlow>, Vec<&'a PipelineFlow>) {
        // An addition replaces a flow in place.
        let flow_key = |flow: &'a PipelineFlow| (flow.table, flow.priority, &flow.fields);
        let wanted_keys: BTreeSet<_> = flows.iter().map(flow_key).collect();
        let deletions = self
            .installed
            .iter()
            .filter(|flow| !wanted_keys.contains(&flow_key(flow)));

        let needs_install = |flow: &PipelineFlow| reinstall_all || !self.installed.contains(flow);
        let has_additions = flows.iter().any(needs_install);
        let additions = flows
            .iter()
            .filter(|flow| needs_install(flow) || (has_additions && flow.cookie == LEASE_COOKIE));
        (deletions.collect(), additions.collect())
    }

    /// The external bridges whose followers have flows in the plan.
    pub fn bridges(&self) -> impl Iterator<Item = &Arc<str>> {
        self.routers.keys()
    }

    /// Returns the `(external port, neighbour)` pairs that have qualified for their own row since
    /// the last call.
    pub fn take_used_pairs(&mut self, now: Millis) -> Vec<(Arc<str>, IpAddr)> {
        let port = |keys| {
            self.routers
                .values()
                .find_map(|routers| routers.followers.get(&keys))
        };
        self.lookup_usage
            .take_qualified(now)
            .into_iter()
            .filter_map(|(keys, ip)| Some((Arc::clone(port(keys)?), ip)))
            .collect()
    }

    /// Drains the neighbours to which a follower has sent its first packet, each with its bridge.
    pub fn take_first_packets(&mut self) -> Vec<(Arc<str>, IpAddr)> {
        let bridge = |keys| {
            let mut bridges = self.routers.iter();
            bridges.find(|(_, routers)| routers.followers.contains_key(&keys))
        };
        let packets = self.lookup_usage.first_packets.drain(..);
        packets
            .filter_map(|(keys, ip)| Some((Arc::clone(bridge(keys)?.0), ip)))
            .collect()
    }

    /// Returns the match for a neighbour that `source` has learnt and that has no exception flow.
    fn shared_neighbour_match(&self, source: PortKeys) -> Option<Fields> {
        let learnt_ips = &self.bindings.get(&source)?.dynamic;
        let has_exception =
            |fields: &Fields| self.installed.iter().any(|flow| flow.fields == *fields);
        learnt_ips
            .iter()
            .map(|ip| lookup_fields(source, *ip, self.ipv6_register))
            .find(|fields| !has_exception(fields))
    }

    /// Builds a trace that verifies the installed flows, using one follower and a neighbour known
    /// to its source. `random_address` serves as an address without a row. A fixed address would
    /// not work, because any host could create a row for it.
    #[must_use]
    pub fn check(&self, random_address: u32) -> Option<Check> {
        let Routers { source, followers } = self.routers.values().next()?;
        let PortKeys { datapath, port } = followers.keys().next()?;
        let neighbour_match = self.shared_neighbour_match(*source);

        // First look up the random address. It has no row, so the trace must reach our flows.
        let mut actions = format!("resubmit(,{})", self.binding_table);
        // Then look up the known neighbour, starting at `FOLLOWER_TABLE` to skip the follower's own
        // rows. The trace must reach the source's flow.
        for (field, value) in neighbour_match.iter().flatten() {
            if let Field::Reg(number) = field
                && *number < NEXT_HOP_REGISTER_COUNT
            {
                actions += &format!(",set_field:{value}->reg{number}");
            }
        }
        Some(Check {
            // OVN keeps the output port in reg15. The next hop starts in reg0 or reg4.
            flow: format!(
                "in_port=LOCAL,metadata={datapath},reg15={port},\
                 reg0={random_address},reg4={random_address}"
            ),
            actions: format!("{actions},resubmit(,{FOLLOWER_TABLE})"),
            binding_table: self.binding_table,
            has_neighbour: neighbour_match.is_some(),
        })
    }
}

/// Arguments for `ofproto/trace-packet-out`. Without packet data, the trace is free of side
/// effects.
#[derive(Debug)]
pub struct Check {
    /// The traced packet.
    pub flow: String,
    /// The actions that the trace begins with.
    pub actions: String,
    binding_table: u8,
    /// Whether the trace includes a neighbour that the source has a binding for.
    has_neighbour: bool,
}

impl Check {
    /// Validates the trace output.
    ///
    /// # Errors
    /// Fails if a lookup did not take the expected path.
    pub fn verify(&self, trace: &str) -> Result<(), LookupError> {
        // Each step of a trace starts with its table number, as in "66. reg0=...".
        let step_prefix = format!("{}. ", self.binding_table);
        let reaches_our_flow = trace
            .lines()
            .find(|line| line.trim_start().starts_with(&step_prefix))
            .is_some_and(|line| line.contains(&COOKIE.to_string()));
        let sets_destination_mac = trace.contains("->eth_dst");
        if reaches_our_flow && (!self.has_neighbour || sets_destination_mac) {
            Ok(())
        } else {
            Err(LookupError::CheckFailed(self.binding_table))
        }
    }
}
