//! Follows OVN's flows on the integration bridge, and plans the lookup's flows from them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use super::{
    lookup_flows::{self, COOKIE, FOLLOWER_TABLE, LEASE_TABLE, REPORT_TABLE, SOURCE_TABLE, missed},
    ovn_flows::{DYNAMIC_PRIORITY, PortKeys, address, lookup_fields, next_hop},
    used_pairs::{MeterCounts, UsedPairs},
    wanted::Groups,
};
use crate::{
    base::time::Millis,
    openflow::{
        Cookie,
        pipeline::{Field, Fields, PipelineEvent, PipelineFlow},
    },
    steering::plan::LEASE_COOKIE,
};

/// Why the shared lookup is not in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// No source has flows.
    #[error("ovn-controller has not installed the flows of the gateway routers")]
    NoRouterFlows,
    /// The source has no flow with `get_arp` as we know it.
    #[error("this OVN looks up MAC bindings in an unknown way")]
    NoBindingTable,
    /// A table or a match that we need is taken.
    #[error("another program has flows in table {0} of the integration bridge")]
    TableTaken(u8),
    /// Our flows are gone, as after a restart of ovn-controller. Its tables may differ now.
    #[error("its flows were deleted from the integration bridge")]
    FlowsDeleted,
    /// A [`Check`] has failed.
    #[error(
        "in a trace, table {0} of the integration bridge does not give a follower the source's binding"
    )]
    CheckFailed(u8),
}

/// A source's flows in OVN's table of bindings.
#[derive(Debug, Default)]
struct Bindings {
    dynamic: BTreeSet<IpAddr>,
    /// Static and EVPN bindings, with their priorities. They are meant for the source alone.
    others: BTreeSet<(IpAddr, u16)>,
}

/// A group as the integration bridge has it.
#[derive(Debug)]
struct Routers {
    source: PortKeys,
    followers: BTreeMap<PortKeys, Arc<str>>,
}

/// What one connection's flow monitors have shown of the integration bridge.
#[derive(Debug, Default)]
pub struct Lookup {
    port_table: u8,
    binding_table: u8,
    ipv6_register: u8,
    monitors: BTreeSet<(u8, Fields)>,
    ports: BTreeMap<PortKeys, Cookie>,
    bindings: BTreeMap<PortKeys, Bindings>,
    routers: BTreeMap<Arc<str>, Routers>,
    used: UsedPairs,
    meter_counts: MeterCounts,
    /// Our flows on the bridge. Those of a former agent have no actions here.
    pub installed: BTreeSet<PipelineFlow>,
}

impl Lookup {
    /// The state before the first event, for these tables of OVN.
    #[must_use]
    pub fn new(port_table: u8, binding_table: u8) -> Self {
        Self {
            port_table,
            binding_table,
            ..Self::default()
        }
    }

    /// Finds the routers' tunnel keys. A router is left out while its port has no flow.
    pub fn set_groups(&mut self, groups: &Groups) {
        let mut by_cookie = HashMap::new();
        for (keys, cookie) in &self.ports {
            // Two ports can have one cookie by chance, and a wrong key reads another router's table.
            by_cookie
                .entry(cookie)
                .and_modify(|keys| *keys = None)
                .or_insert(Some(*keys));
        }
        let keys = |cookie| by_cookie.get(cookie).copied().flatten();

        self.routers.clear();
        for (bridge, group) in groups {
            let Some(source) = keys(&group.source) else {
                continue;
            };
            let followers: BTreeMap<_, _> = group
                .followers
                .iter()
                .filter_map(|(port, cookie)| Some((keys(cookie)?, Arc::clone(port))))
                .collect();
            if !followers.is_empty() {
                self.routers
                    .insert(Arc::clone(bridge), Routers { source, followers });
            }
        }
    }

    /// The table and the match of a flow monitor that is still to be added.
    pub fn next_monitor(&mut self) -> Option<(u8, Fields)> {
        let whole_table = |table| (table, Fields::new());
        let sources = self.routers.values().map(|routers| routers.source.fields());
        [whole_table(self.port_table), (self.binding_table, missed())]
            .into_iter()
            .chain(sources.map(|fields| (self.binding_table, fields)))
            .chain([FOLLOWER_TABLE, SOURCE_TABLE, REPORT_TABLE, LEASE_TABLE].map(whole_table))
            .find(|monitor| self.monitors.insert(monitor.clone()))
    }

    /// Applies a flow monitor's event or a packet-in. Returns whether the flows have to be planned again.
    ///
    /// # Errors
    /// If the lookup has to be removed, and set up again on a new connection.
    pub fn apply(&mut self, event: PipelineEvent, now: Millis) -> Result<bool, LookupError> {
        let (flow, is_present) = match event {
            PipelineEvent::Present(flow) => (flow, true),
            PipelineEvent::Deleted(flow) => (flow, false),
            PipelineEvent::PacketIn(fields) => {
                self.apply_packet_in(&fields, now);
                return Ok(false);
            }
        };
        match (flow.cookie, PortKeys::of(&flow.fields)) {
            (COOKIE | LEASE_COOKIE, _) if is_present => Ok(self.installed.insert(flow)),
            (COOKIE | LEASE_COOKIE, _) => Err(LookupError::FlowsDeleted),
            _ if flow.table == self.port_table => Ok(match PortKeys::of_output_flow(&flow) {
                Some(keys) if is_present => {
                    self.ports.insert(keys, flow.cookie) != Some(flow.cookie)
                }
                Some(keys) => self.ports.remove(&keys).is_some(),
                None => false,
            }),
            (_, Some(source)) if flow.table == self.binding_table => {
                Ok(self.apply_binding(source, &flow, is_present))
            }
            _ => Err(LookupError::TableTaken(flow.table)),
        }
    }

    fn apply_packet_in(&mut self, fields: &Fields, now: Millis) {
        let (Some(follower), Some(ip)) =
            (PortKeys::of(fields), next_hop(fields, self.ipv6_register))
        else {
            return;
        };
        self.meter_counts.packet_in(follower, now);
        let mut sources = self.bindings.values();
        if sources.any(|source| source.dynamic.contains(&ip)) {
            self.used.packet_in(follower, ip, now);
        }
    }

    /// Whether more packet-ins have arrived since the last call than a meter passes. A starting ovn-controller deletes
    /// all meters some seconds before it deletes the flows.
    pub fn take_excess(&mut self) -> bool {
        std::mem::take(&mut self.meter_counts.is_exceeded)
    }

    /// Returns whether the exceptions have changed.
    fn apply_binding(&mut self, source: PortKeys, flow: &PipelineFlow, is_present: bool) -> bool {
        let Some((ip, register)) = address(&flow.fields) else {
            return false;
        };
        let Bindings { dynamic, others } = self.bindings.entry(source).or_default();
        match (flow.priority, is_present) {
            (DYNAMIC_PRIORITY, true) => dynamic.insert(ip),
            (DYNAMIC_PRIORITY, false) => dynamic.remove(&ip),
            (priority, true) => others.insert((ip, priority)),
            (priority, false) => others.remove(&(ip, priority)),
        };
        if ip.is_ipv6() && self.ipv6_register != register {
            self.ipv6_register = register;
            return true;
        }
        flow.priority != DYNAMIC_PRIORITY
    }

    /// The flows that the bridge should have.
    ///
    /// # Errors
    /// If no group has flows of OVN. A starting ovnkube would take a flow of ours as a sign that
    /// ovn-controller is ready.
    pub fn flows(&self, groups: &Groups) -> Result<BTreeSet<PipelineFlow>, LookupError> {
        if self.routers.is_empty() {
            return Err(LookupError::NoRouterFlows);
        }
        let mut flows = BTreeSet::from(lookup_flows::common(self.binding_table));
        flows.extend(lookup_flows::lease_and_spacer(self.binding_table));
        for (bridge, group) in groups {
            let Some(Routers { source, followers }) = self.routers.get(bridge) else {
                continue;
            };
            for (keys, port) in followers {
                flows.insert(lookup_flows::follower(*keys, *source));
                if !group.muted.contains(port) {
                    flows.insert(lookup_flows::report(*keys));
                }
            }

            let mut exceptions = group.exceptions.clone();
            if let Some(bindings) = self.bindings.get(source) {
                exceptions.extend(bindings.others.iter().map(|(ip, _)| (*ip, None)));
            }
            for (ip, mac) in exceptions {
                let lookup = lookup_fields(*source, ip, self.ipv6_register);
                flows.insert(lookup_flows::exception(lookup, mac));
            }
        }
        Ok(flows)
    }

    /// The flows to delete and those to add, so that the bridge has `flows`. With `adds_all`, installed flows are
    /// added again. The lease comes with every addition, so that no flow is without it.
    #[must_use]
    pub fn changes<'a>(
        &'a self,
        flows: &'a BTreeSet<PipelineFlow>,
        adds_all: bool,
    ) -> (Vec<&'a PipelineFlow>, Vec<&'a PipelineFlow>) {
        // An addition replaces a flow in place.
        let flow_key = |flow: &'a PipelineFlow| (flow.table, flow.priority, &flow.fields);
        let wanted_keys: BTreeSet<_> = flows.iter().map(flow_key).collect();
        let delete = self
            .installed
            .iter()
            .filter(|flow| !wanted_keys.contains(&flow_key(flow)));

        let is_due = |flow: &PipelineFlow| adds_all || !self.installed.contains(flow);
        let has_additions = flows.iter().any(is_due);
        let add = flows
            .iter()
            .filter(|flow| is_due(flow) || (has_additions && flow.cookie == LEASE_COOKIE));
        (delete.collect(), add.collect())
    }

    /// The external bridges whose followers have flows in the plan.
    pub fn bridges(&self) -> impl Iterator<Item = &Arc<str>> {
        self.routers.keys()
    }

    /// The pairs of a follower's external port and a neighbour that have shown since the last call that they need a row.
    pub fn used_pairs(&mut self, now: Millis) -> Vec<(Arc<str>, IpAddr)> {
        let port = |keys| {
            self.routers
                .values()
                .find_map(|routers| routers.followers.get(&keys))
        };
        self.used
            .take_lasting(now)
            .into_iter()
            .filter_map(|(keys, ip)| Some((Arc::clone(port(keys)?), ip)))
            .collect()
    }

    /// A check of the installed flows, with one follower and one of its source's neighbours.
    /// `random` stands for an address without a row. Any host could create a row for a fixed address.
    #[must_use]
    pub fn check(&self, random: u32) -> Option<Check> {
        let Routers { source, followers } = self.routers.values().next()?;
        let PortKeys { datapath, port } = followers.keys().next()?;
        let known = self
            .bindings
            .get(source)
            .into_iter()
            .flat_map(|source| &source.dynamic);
        let lookup = known
            .map(|ip| lookup_fields(*source, *ip, self.ipv6_register))
            .find(|lookup| self.installed.iter().all(|flow| flow.fields != *lookup));

        // The first lookup is for the random address, and must reach our flows. The
        // second skips the follower's own rows, and must reach the source's flow.
        let mut actions = format!("resubmit(,{})", self.binding_table);
        for (field, value) in lookup.iter().flatten() {
            if let Field::Reg(number @ ..8) = field {
                actions += &format!(",set_field:{value}->reg{number}");
            }
        }
        Some(Check {
            flow: format!(
                "in_port=LOCAL,metadata={datapath},reg15={port},reg0={random},reg4={random}"
            ),
            actions: format!("{actions},resubmit(,{FOLLOWER_TABLE})"),
            binding_table: self.binding_table,
            has_neighbour: lookup.is_some(),
        })
    }
}

/// The arguments of an `ofproto/trace-packet-out`, which changes nothing without packet data.
#[derive(Debug)]
pub struct Check {
    /// The traced packet.
    pub flow: String,
    /// The actions that the trace begins with.
    pub actions: String,
    binding_table: u8,
    has_neighbour: bool,
}

impl Check {
    /// Judges the trace.
    ///
    /// # Errors
    /// If a lookup has not taken the expected way.
    pub fn judge(&self, trace: &str) -> Result<(), LookupError> {
        let table = format!("{}. ", self.binding_table);
        let first = trace
            .lines()
            .find(|line| line.trim_start().starts_with(&table));
        let is_reached = first.is_some_and(|line| line.contains(&COOKIE.to_string()));
        if is_reached && (!self.has_neighbour || trace.contains("->eth_dst")) {
            Ok(())
        } else {
            Err(LookupError::CheckFailed(self.binding_table))
        }
    }
}
