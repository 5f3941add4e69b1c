//! The rules of the design, one by one.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use super::{FanOut, Finding, Lookups, Observed, TrafficKind, region::Region};
use crate::{
    model::topology::BridgeGroup,
    openflow::{Action, ExtraAction, Flow, FlowKey, Port, Protocol},
    steering::plan::{
        BridgePlan, COOKIE, ManagerSigns, is_for_followers, is_service_priority,
        is_steered_by_others, is_steering,
    },
};

/// The priorities in table 0 of the flows for requests, and for ARP from inside the node.
const RESOLVER_PRIORITIES: RangeInclusive<u16> = 14..=16;
/// The tables of the leases, and of the flows that depend on them.
const RESOLVER_TABLES: RangeInclusive<u8> = 54..=58;

/// Whether a flow's table and priority are those of the resolver's flows, which OKEP-6691 does not have. The cookie is
/// not checked.
pub(super) fn is_for_resolver(flow: &Flow) -> bool {
    match flow.table {
        0 => RESOLVER_PRIORITIES.contains(&flow.priority),
        table => RESOLVER_TABLES.contains(&table),
    }
}

/// Findings for flows of the plan that are missing or have other actions, and for stray flows. A planned flow may have
/// any cookie, because another program may install the steering flows.
pub(super) fn flows(group: &BridgeGroup, plan: &BridgePlan, observed: &Observed) -> Vec<Finding> {
    let installed = observed
        .flows
        .iter()
        .map(|installed| (installed.flow.key(), &installed.flow));
    let mut installed: BTreeMap<FlowKey, &Flow> = installed.collect();
    let mut findings = Vec::new();

    // Packet-ins and learnt flows are no part of the design, and neither are flows that are there for them alone.
    let has_other_manager = is_steered_by_others(&observed.flows);
    let is_agent_only =
        |flow: &Flow| !is_steering(flow) && flow.actions.iter().any(is_for_followers);
    let design_actions = |flow: &Flow| {
        let actions = flow
            .actions
            .iter()
            .filter(|action| !is_for_followers(action));
        actions.cloned().collect::<Vec<_>>()
    };

    // An earlier release had a `learn` flow for each follower in the place of the resolver's flows.
    let mut resolver = plan.flows.iter().filter(|flow| is_for_resolver(flow));
    let learns = |flow: &&Flow| {
        flow.actions
            .iter()
            .any(|action| matches!(action, Action::Learn(_)))
    };
    let is_earlier_release = !resolver.any(|flow| installed.contains_key(&flow.key()))
        && (group.followers.is_empty() || installed.values().any(learns));

    let adapted = plan.beside(&ManagerSigns::of(&observed.flows));
    for (plain, adapted) in plan.flows.iter().zip(&adapted.flows) {
        // Agents up to 0.2.0 and other programs do not adapt their flows.
        let legacy = without_clone(plain);
        let actual = installed.get(&legacy.key());
        let is_legacy =
            actual.is_some_and(|actual| design_actions(actual) == design_actions(&legacy));
        let wanted = if is_legacy { &legacy } else { adapted };
        let finding = match installed.remove(&wanted.key()) {
            None if is_for_resolver(wanted) && (has_other_manager || is_earlier_release) => None,
            None if has_other_manager && is_agent_only(wanted) => None,
            None => Some(Finding::MissingFlow {
                flow: wanted.clone(),
            }),
            Some(actual) if actual.actions == wanted.actions => None,
            Some(actual)
                if !is_for_resolver(wanted) && design_actions(actual) == design_actions(wanted) =>
            {
                None
            }
            Some(actual) if is_steering(wanted) => Some(wrong_source(group, actual, observed)),
            Some(actual) => Some(Finding::OtherActions {
                flow: actual.clone(),
                wanted: wanted.actions_text(),
            }),
        };
        findings.extend(finding);
    }

    // A missing flow for a service address shows as the fan-out below it.
    for wanted in plan.service_flows(&observed.flows).flows {
        if let Some(actual) = installed.remove(&wanted.key())
            && design_actions(actual) != design_actions(&wanted)
        {
            findings.push(Finding::OtherActions {
                flow: actual.clone(),
                wanted: wanted.actions_text(),
            });
        }
    }

    let stale = installed.values().copied();
    let stale = stale.filter(|flow| {
        flow.cookie == COOKIE
            && (is_service_priority(flow.priority)
                || (is_for_resolver(flow) && !is_earlier_release))
    });
    findings.extend(stale.map(|flow| Finding::StrayFlow { flow: flow.clone() }));

    for flow in installed.into_values().filter(|flow| is_steering(flow)) {
        let is_other_router = |action: &Action| match action {
            Action::Output(Port::Number(port)) => {
                *port != group.source.ofport && observed.names.patches.contains(port)
            }
            _ => false,
        };
        if flow.actions.iter().any(is_other_router) {
            findings.push(wrong_source(group, flow, observed));
        } else if flow.cookie == COOKIE {
            findings.push(Finding::StrayFlow { flow: flow.clone() });
        }
    }
    findings
}

/// A planned flow as 0.2.0 wrote it: the resubmits of a clone come after `NORMAL` instead.
fn without_clone(planned: &Flow) -> Flow {
    let mut flow = planned.clone();
    if let [first, Action::Normal] = planned.actions.as_slice()
        && let Some(ExtraAction::CloneResubmits(tables)) = ExtraAction::of(first)
    {
        flow.actions = vec![Action::Normal];
        flow.actions.extend(tables.map(Action::Resubmit));
    }
    flow
}

fn wrong_source(group: &BridgeGroup, flow: &Flow, observed: &Observed) -> Finding {
    let names = flow.actions.iter().map(|action| match action {
        Action::Output(port) => observed.names.name(*port),
        other => other.to_string().into(),
    });
    Finding::WrongSource {
        flow: flow.clone(),
        outputs: names.collect(),
        wanted: Arc::clone(&group.source.patch_port),
    }
}

/// Checks that no-flood is set on every follower's port, and neither on the source's nor on a secondary network's. Also
/// reports these ports and the uplink if the bridge lacks them.
pub(super) fn flood_flags(group: &BridgeGroup, observed: &Observed) -> Vec<Finding> {
    let no_flood = |ofport| {
        let mut ports = observed.ports.iter();
        ports
            .find(|port| port.ofport == ofport)
            .map(|port| port.no_flood)
    };
    let routers = group.routers();
    let routers = routers.map(|router| (Some(&router.name), &router.patch_port, router.ofport));
    let ingress = group
        .ingress_ports()
        .map(|port| (None, &port.name, port.ofport));

    let findings = routers.chain(ingress).filter_map(|(router, port, ofport)| {
        let router = router.cloned();
        let port = Arc::clone(port);
        let is_source = ofport == group.source.ofport;
        match (no_flood(ofport), router) {
            (None, _) => Some(Finding::PortMissing { port, ofport }),
            (Some(true), Some(router)) if is_source => Some(Finding::SourceNoFlood {
                router,
                port,
                ofport,
            }),
            (Some(false), Some(router)) if !is_source => Some(Finding::FollowerFloods {
                router,
                port,
                ofport,
            }),
            (Some(true), None)
                if group
                    .secondary
                    .iter()
                    .any(|secondary| secondary.ofport == ofport) =>
            {
                Some(Finding::SecondaryNoFlood { port, ofport })
            }
            _ => None,
        }
    });
    findings.collect()
}

/// Checks that the static FDB entry exists and leads to the planned port.
pub(super) fn forwarding_entry(plan: &BridgePlan, observed: &Observed) -> Option<Finding> {
    let wanted = plan.missing_fdb(&observed.fdb)?;
    let mac = wanted.mac;
    let vlan = wanted.vlan;
    let port = Arc::clone(&wanted.port);
    let mut entries = observed.fdb.iter().filter(|entry| entry.is_static);
    let Some(entry) = entries.find(|entry| (entry.vlan, entry.mac) == (vlan, mac)) else {
        return Some(Finding::FdbMissing { mac, vlan, port });
    };
    let gone = || "a port that is gone".into();
    let leads_to = entry
        .port
        .map_or_else(gone, |port| observed.names.name(port));
    Some(Finding::FdbElsewhere {
        mac,
        vlan,
        port,
        leads_to,
    })
}

/// Checks that all routers of the group and the bridge's own port have the same MAC. A router port without a readable
/// MAC is skipped.
pub(super) fn addresses(group: &BridgeGroup) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some((trouble, advice)) = group.mac_trouble() {
        findings.push(Finding::OtherAddress { trouble, advice });
    }
    for router in group.routers() {
        if let Some(mac) = router.external_mac
            && mac != group.bridge_mac
        {
            findings.push(Finding::MacDiffers {
                router: Arc::clone(&router.name),
                port: Arc::clone(&router.external_port),
                mac,
                bridge_mac: group.bridge_mac,
            });
        }
    }
    findings
}

/// Findings for steering flows whose frames are all taken by one flow of a higher priority. A flow in `fan_outs` is not
/// reported again.
pub(super) fn shadowed(
    plan: &BridgePlan,
    observed: &Observed,
    fan_outs: &[FanOut],
) -> Vec<Finding> {
    let flows = || observed.flows.iter().map(|installed| &installed.flow);
    let mut findings = Vec::new();
    for wanted in plan.flows.iter().filter(|flow| is_steering(flow)) {
        let mut installed =
            flows().filter(|flow| is_steering(flow) && flow.matches == wanted.matches);
        let Some(flow) = installed.next() else {
            continue;
        };
        let region = Region {
            fields: flow.matches.clone(),
            multicast: false,
        };
        let mut above = flows().filter(|above| {
            (above.table == 0 && above.priority > flow.priority)
                && region.is_covered_by(&above.matches)
                && !fan_outs.iter().any(|fan_out| fan_out.flow == **above)
        });
        if let Some(by) = above.next() {
            findings.push(Finding::Shadowed {
                flow: flow.clone(),
                by: by.clone(),
            });
        }
    }
    findings
}

/// Checks that each traced frame reaches the source and no other router. A difference that `findings` already explain
/// is not reported again.
pub(super) fn receivers(lookups: &[Lookups], findings: &[Finding]) -> Vec<Finding> {
    let explains = |finding: &Finding, frame| match finding {
        Finding::MissingFlow { flow } => is_steering(flow),
        Finding::FanOut(fan_out) => fan_out.traffic.contains(&frame),
        Finding::Shadowed { flow, .. } => match frame {
            TrafficKind::UnicastArp => flow.matches.protocol == Some(Protocol::Arp),
            TrafficKind::UnicastNa => flow.matches.icmpv6_type == Some(136),
            _ => false,
        },
        Finding::WrongSource { .. }
        | Finding::FollowerFloods { .. }
        | Finding::SourceNoFlood { .. }
        | Finding::PortMissing { .. }
        // `NORMAL` floods, or follows an entry that it learned from a follower.
        | Finding::FdbMissing { .. }
        | Finding::FdbElsewhere { .. } => true,
        _ => false,
    };
    lookups
        .iter()
        .filter(|cost| !cost.over_limit && (!cost.source || cost.routers > 1))
        .filter(|cost| !findings.iter().any(|finding| explains(finding, cost.frame)))
        .map(|cost| Finding::WrongReceivers {
            frame: cost.frame,
            is_seen: cost.source,
            followers: cost.routers.saturating_sub(cost.source.into()),
        })
        .collect()
}
