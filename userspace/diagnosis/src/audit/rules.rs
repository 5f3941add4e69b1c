//! The individual audit checks. Each compares one aspect of a bridge (flows, no-flood flags, FDB,
//! MACs or traces) against OKEP-6691.
//!
//! The "manager" is the program that owns the bridge's flows, normally ovnkube-node. The "resolver"
//! is the part of the agent that handles followers' ARP requests and NS.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use neighsteer_openflow::{
    extra_action::ExtraAction,
    flow::{Action, Flow, FlowKey},
    ids::Port,
    matching::Protocol,
};
use neighsteer_ovn::{
    model::topology::BridgeGroup,
    steering::plan::{
        BridgePlan, COOKIE, ManagerBehaviours, is_neighsteer_extension, is_service_priority,
        is_steered_by_others, is_steering,
    },
};

use super::{FanOut, Finding, Lookups, Observed, TrafficKind, region::Region};

/// Table 0 priorities used by the flows that handle requests and node-internal ARP.
const RESOLVER_PRIORITIES: RangeInclusive<u16> = 14..=16;
/// Tables that hold the leases and the flows that depend on them.
const RESOLVER_TABLES: RangeInclusive<u8> = 54..=58;
/// The ICMPv6 type of an NA.
const NEIGHBOR_ADVERTISEMENT: u8 = 136;

/// Whether a flow belongs to the resolver, judging by table and priority but not by cookie. The
/// resolver is not part of OKEP-6691.
pub(super) fn is_for_resolver(flow: &Flow) -> bool {
    match flow.table {
        0 => RESOLVER_PRIORITIES.contains(&flow.priority),
        table => RESOLVER_TABLES.contains(&table),
    }
}

/// Reports planned flows that are missing or have the wrong actions, as well as stray flows.
/// Cookies on planned flows are ignored, because another program may have installed the steering
/// flows.
pub(super) fn check_flows(
    group: &BridgeGroup,
    plan: &BridgePlan,
    observed: &Observed,
) -> Vec<Finding> {
    let mut installed: BTreeMap<FlowKey, &Flow> = observed
        .flows
        .iter()
        .map(|installed| (installed.flow.key(), &installed.flow))
        .collect();
    let mut findings = Vec::new();

    let has_foreign_steering = is_steered_by_others(&observed.flows);
    // OKEP-6691 does not require packet-ins, learnt flows, or flows that exist only to support
    // them.
    let is_agent_only =
        |flow: &Flow| !is_steering(flow) && flow.actions.iter().any(is_neighsteer_extension);

    // An earlier release used one `learn` flow per follower instead of the resolver flows.
    let mut resolver_flows = plan.flows.iter().filter(|flow| is_for_resolver(flow));
    let has_learn_action = |flow: &&Flow| {
        flow.actions
            .iter()
            .any(|action| matches!(action, Action::Learn(_)))
    };
    let is_earlier_release = !resolver_flows.any(|flow| installed.contains_key(&flow.key()))
        && (group.followers.is_empty() || installed.values().any(has_learn_action));

    let adapted_plan = plan.adapted_to(&ManagerBehaviours::from_flows(&observed.flows));
    for (planned, adapted) in plan.flows.iter().zip(&adapted_plan.flows) {
        // Other programs, and agents up to 0.2.0, do not adapt their flows to the manager.
        let legacy = without_clone(planned);
        let is_legacy = installed
            .get(&legacy.key())
            .is_some_and(|actual| required_actions(actual) == required_actions(&legacy));
        let wanted = if is_legacy { &legacy } else { adapted };

        let Some(actual) = installed.remove(&wanted.key()) else {
            let may_lack_resolver = has_foreign_steering || is_earlier_release;
            let is_optional = (is_for_resolver(wanted) && may_lack_resolver)
                || (has_foreign_steering && is_agent_only(wanted));
            if !is_optional {
                findings.push(Finding::MissingFlow {
                    flow: wanted.clone(),
                });
            }
            continue;
        };
        let has_correct_actions = actual.actions == wanted.actions
            || (!is_for_resolver(wanted) && required_actions(actual) == required_actions(wanted));
        if has_correct_actions {
            continue;
        }
        if is_steering(wanted) {
            findings.push(wrong_source(group, actual, observed));
        } else {
            findings.push(Finding::OtherActions {
                flow: actual.clone(),
                wanted: wanted.actions_text(),
            });
        }
    }

    // Our service flows override the manager's flows that copy requests for a service address to
    // every router. If one of ours is missing, the fan-out check reports the manager's flow.
    for wanted in plan.service_flows(&observed.flows).flows {
        if let Some(actual) = installed.remove(&wanted.key())
            && required_actions(actual) != required_actions(&wanted)
        {
            findings.push(Finding::OtherActions {
                flow: actual.clone(),
                wanted: wanted.actions_text(),
            });
        }
    }

    // Whatever is left in `installed` was not planned.
    let stray = installed.values().copied().filter(|flow| {
        flow.cookie == COOKIE
            && (is_service_priority(flow.priority)
                || (is_for_resolver(flow) && !is_earlier_release))
    });
    findings.extend(stray.map(|flow| Finding::StrayFlow { flow: flow.clone() }));

    for flow in installed.into_values().filter(|flow| is_steering(flow)) {
        if outputs_to_other_router(group, flow, observed) {
            findings.push(wrong_source(group, flow, observed));
        } else if flow.cookie == COOKIE {
            findings.push(Finding::StrayFlow { flow: flow.clone() });
        }
    }
    findings
}

/// Returns a flow's actions without those that the agent adds for followers, which OKEP-6691 does
/// not require.
fn required_actions(flow: &Flow) -> Vec<Action> {
    flow.actions
        .iter()
        .filter(|action| !is_neighsteer_extension(action))
        .cloned()
        .collect()
}

/// Whether a flow outputs to a patch port other than the source's.
fn outputs_to_other_router(group: &BridgeGroup, flow: &Flow, observed: &Observed) -> bool {
    flow.actions.iter().any(|action| match action {
        Action::Output(Port::Number(port)) => {
            *port != group.source.ofport && observed.names.patch_ports.contains(port)
        }
        _ => false,
    })
}

/// Converts a planned flow to its 0.2.0 form, which resubmits after `NORMAL` instead of inside a
/// clone.
fn without_clone(planned: &Flow) -> Flow {
    let mut flow = planned.clone();
    if let [first, Action::Normal] = planned.actions.as_slice()
        && let Some(ExtraAction::CloneResubmits(tables)) = ExtraAction::from_action(first)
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

/// Checks that no-flood is set on all follower ports and clear on the source and secondary network
/// ports. Also reports if any of these, or the uplink, is missing from the bridge.
pub(super) fn check_flood_flags(group: &BridgeGroup, observed: &Observed) -> Vec<Finding> {
    let no_flood = |ofport| {
        observed
            .ports
            .iter()
            .find(|port| port.ofport == ofport)
            .map(|port| port.no_flood)
    };
    let routers = group
        .routers()
        .map(|router| (Some(&router.name), &router.patch_port, router.ofport));
    let ingress = group
        .ingress_ports()
        .map(|port| (None, &port.name, port.ofport));

    let findings = routers.chain(ingress).filter_map(|(router, port, ofport)| {
        let router = router.cloned();
        let port = Arc::clone(port);
        let is_source = ofport == group.source.ofport;
        let is_secondary = || group.secondary.iter().any(|port| port.ofport == ofport);
        let Some(has_no_flood) = no_flood(ofport) else {
            return Some(Finding::PortMissing { port, ofport });
        };
        match router {
            Some(router) if is_source && has_no_flood => Some(Finding::SourceNoFlood {
                router,
                port,
                ofport,
            }),
            Some(router) if !is_source && !has_no_flood => Some(Finding::FollowerFloods {
                router,
                port,
                ofport,
            }),
            None if has_no_flood && is_secondary() => {
                Some(Finding::SecondaryNoFlood { port, ofport })
            }
            _ => None,
        }
    });
    findings.collect()
}

/// Checks that the static FDB entry exists and points to the planned port.
pub(super) fn check_forwarding_entry(plan: &BridgePlan, observed: &Observed) -> Option<Finding> {
    let wanted = plan.missing_fdb(&observed.fdb)?;
    let mac = wanted.mac;
    let vlan = wanted.vlan;
    let port = Arc::clone(&wanted.port);
    let Some(entry) = observed
        .fdb
        .iter()
        .filter(|entry| entry.is_static)
        .find(|entry| (entry.vlan, entry.mac) == (vlan, mac))
    else {
        return Some(Finding::FdbMissing { mac, vlan, port });
    };
    let deleted_port = || "a deleted port".into();
    let actual_port = entry
        .port
        .map_or_else(deleted_port, |port| observed.names.name(port));
    Some(Finding::FdbElsewhere {
        mac,
        vlan,
        port,
        leads_to: actual_port,
    })
}

/// Checks that the bridge's local port and all routers in the group share one MAC. Router ports
/// without a readable MAC are skipped.
pub(super) fn check_shared_mac(group: &BridgeGroup) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some((trouble, advice)) = group.describe_mac_mismatch() {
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

/// Reports steering flows that are fully shadowed by a single higher-priority flow, unless that
/// flow is already in `fan_outs`.
pub(super) fn check_shadowed_flows(
    plan: &BridgePlan,
    observed: &Observed,
    fan_outs: &[FanOut],
) -> Vec<Finding> {
    let flows = || observed.flows.iter().map(|installed| &installed.flow);
    let mut findings = Vec::new();
    for wanted in plan.flows.iter().filter(|flow| is_steering(flow)) {
        let Some(flow) = flows().find(|flow| is_steering(flow) && flow.matches == wanted.matches)
        else {
            continue;
        };
        let region = Region {
            fields: flow.matches.clone(),
            multicast: false,
        };
        let shadowing = flows().find(|above| {
            (above.table == 0 && above.priority > flow.priority)
                && region.is_covered_by(&above.matches)
                && !fan_outs.iter().any(|fan_out| fan_out.flow == **above)
        });
        if let Some(by) = shadowing {
            findings.push(Finding::Shadowed {
                flow: flow.clone(),
                by: by.clone(),
            });
        }
    }
    findings
}

/// Checks that each traced frame reaches the source and no other router. Mismatches already
/// explained by `findings` are skipped.
pub(super) fn check_receivers(traces: &[Lookups], findings: &[Finding]) -> Vec<Finding> {
    let explains = |finding: &Finding, frame| match finding {
        Finding::MissingFlow { flow } => is_steering(flow),
        Finding::FanOut(fan_out) => fan_out.traffic.contains(&frame),
        Finding::Shadowed { flow, .. } => match frame {
            TrafficKind::UnicastArp => flow.matches.protocol == Some(Protocol::Arp),
            TrafficKind::UnicastNa => flow.matches.icmpv6_type == Some(NEIGHBOR_ADVERTISEMENT),
            _ => false,
        },
        Finding::WrongSource { .. }
        | Finding::FollowerFloods { .. }
        | Finding::SourceNoFlood { .. }
        | Finding::PortMissing { .. }
        // Without the correct static entry, `NORMAL` either floods or uses an entry learnt from a
        // follower.
        | Finding::FdbMissing { .. }
        | Finding::FdbElsewhere { .. } => true,
        _ => false,
    };
    let reaches_source = |trace: &Lookups| trace.source;
    let reaches_only_source = |trace: &Lookups| reaches_source(trace) && trace.routers <= 1;
    traces
        .iter()
        .filter(|trace| !trace.over_limit && !reaches_only_source(trace))
        .filter(|trace| {
            !findings
                .iter()
                .any(|finding| explains(finding, trace.frame))
        })
        .map(|trace| Finding::WrongReceivers {
            frame: trace.frame,
            is_seen: reaches_source(trace),
            followers: if reaches_source(trace) {
                trace.routers.saturating_sub(1)
            } else {
                trace.routers
            },
        })
        .collect()
}
