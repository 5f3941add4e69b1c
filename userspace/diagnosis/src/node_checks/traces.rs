//! Analyses probe traces to detect `frames-dropped`, `no-flood` and `lookup-limit` faults, and to
//! calculate a bridge's resubmit headroom. Each flow table lookup counts as one resubmit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::OfPort;
use neighsteer_contract::need;
use neighsteer_ovn::{
    model::topology::{BridgeGroup, GatewayRouter},
    steering::plan::{STARTUP_COOKIE, STEERING_PRIORITY},
};

use super::{
    Fault, Probe, Resubmits, Subject,
    changes::Inputs,
    fault::{ADVERTISEMENTS, ARP_REPLIES, Certainty, format_networks, network_names},
    follower_replies::{FollowerReplies, FollowerReply},
    resubmits::{is_near_resubmit_limit, vlan_suffix},
};
use crate::{
    audit::{
        Delivery, FollowerNoFlood, RESUBMIT_LIMIT, Step, TrafficKind, Translation, unrequested,
    },
    incidents::Cause,
};

/// Open vSwitch cannot interrupt a trace. This many resubmits take as long as all traces of a round
/// on a steered bridge.
const MAX_PERIODIC_RESUBMITS: usize = 1_000;

/// The summary of one trace.
#[derive(Clone, Debug, Default)]
struct TraceSummary {
    /// Orders the traces by age. Higher is newer.
    sequence_number: u64,
    lookups: usize,
    is_over_limit: bool,
    /// Whether the frame matched a steering flow.
    is_steered: bool,
    /// For a frame from the uplink, the routers it failed to reach. For a dropped request, the
    /// router that sent it.
    missed: BTreeSet<OfPort>,
    /// How many followers received the frame.
    follower_count: usize,
    /// The combined lookup count for those followers.
    follower_lookups: usize,
    /// Lookups needed to deliver one copy to the source.
    source_lookups: usize,
    localnet_lookups: usize,
    /// Localnet networks on the frame's VLAN where delivery was incomplete or never started.
    missed_localnets: Vec<String>,
    /// Whether the frame was output to a router's patch port but never reached the router.
    is_lost_behind_patch: bool,
    /// Whether the last matching flow is one of ovnkube-node's temporary startup flows.
    is_startup: bool,
    /// The flow that outputs or drops the frame.
    flow: Option<String>,
}

impl TraceSummary {
    /// Whether delivery to localnet ports accounts for more than half of the lookups.
    const fn is_localnet_flood(&self) -> bool {
        self.localnet_lookups * 2 > self.lookups
    }

    /// Estimates how many more routers fit within the limit, given that `routers` routers cost
    /// `lookups` in total.
    const fn headroom(&self, routers: usize, lookups: usize) -> Option<usize> {
        (RESUBMIT_LIMIT.saturating_sub(self.lookups) * routers).checked_div(lookups)
    }

    fn advice(&self) -> String {
        const SPREAD: &str = need::SPREAD_LOCALNETS;
        if !self.is_localnet_flood() {
            return "turn steering on, or see `neighsteer audit` if it is already on".to_owned();
        }
        if self.follower_count == 0 {
            return format!("steering does not fix localnet floods: {SPREAD}");
        }
        format!(
            "steering does not fix localnet floods, and only saves the {} resubmits that the UDNs \
             use: {SPREAD}",
            self.follower_lookups
        )
    }
}

/// The latest trace results for a bridge, one per probe.
#[derive(Clone, Debug, Default)]
pub struct Traces {
    summaries: BTreeMap<Probe, TraceSummary>,
    next_sequence_number: u64,
    /// The separately traced replies to each follower.
    pub(super) followers: FollowerReplies,
    pub(super) inputs: Inputs,
    /// Whether something has changed since all probes were last traced.
    pub are_outdated: bool,
    /// Cost of the most expensive request for the node's address, if traced.
    pub node_request: Option<need::Cost>,
}

impl Traces {
    /// Returns `true` if `probe` is too expensive to trace periodically, because it is copied to
    /// many routers. That excludes localnet floods, whose cost can change without any other sign.
    #[must_use]
    pub fn waits_for_change(&self, probe: Probe) -> bool {
        self.summaries.get(&probe).is_some_and(|summary| {
            summary.lookups > MAX_PERIODIC_RESUBMITS && summary.localnet_lookups == 0
        })
    }

    pub(super) fn any_waits_for_change(&self) -> bool {
        let mut probes = self.summaries.keys();
        probes.any(|probe| self.waits_for_change(*probe))
    }

    /// Discards traces for probes that are not in `probes`.
    pub fn retain(&mut self, probes: &BTreeSet<Probe>) {
        self.summaries.retain(|probe, _| probes.contains(probe));
    }

    /// Returns the sequence number of the probe's latest trace, or `None` if it hasn't been traced.
    #[must_use]
    pub fn sequence_number(&self, probe: Probe) -> Option<u64> {
        self.summaries
            .get(&probe)
            .map(|summary| summary.sequence_number)
    }

    /// Replaces the stored trace for `probe`. If the result has changed, the other traces are
    /// marked as outdated.
    pub fn insert(
        &mut self,
        subject: &Subject,
        probe: Probe,
        translation: &Translation,
        deliveries: &[Delivery],
    ) {
        let group = &subject.group;
        // The steps on the external bridge itself, not those behind its patch ports.
        let steps: Vec<_> = translation
            .visits
            .iter()
            .filter(|visit| visit.depth == 0)
            .flat_map(|visit| &visit.steps)
            .collect();
        let outputs: BTreeSet<_> = steps
            .iter()
            .flat_map(|step| &step.actions)
            .filter_map(|action| action.strip_prefix("output:"))
            .collect();

        // No router knows the probe's MAC, so a reply only counts if the router learns from it.
        // This cannot be checked after conntrack recirculates, as the trace then omits port names.
        let has_no_recirculation = translation.datapath_actions.len() == 1;
        let requires_learning =
            !probe.kind.is_multicast() && !translation.over_limit && has_no_recirculation;
        let reached: BTreeSet<_> = deliveries
            .iter()
            .filter(|delivery| !delivery.cut_off && (delivery.learns || !requires_learning))
            .map(|delivery| &delivery.port)
            .collect();
        let output_step = steps.iter().find(|step| has_output(step));
        let missed: Vec<_> = group
            .routers()
            .filter(|router| match probe.router {
                // A request is lost unless it is output or handed to the agent to forward.
                Some(port) => {
                    router.ofport == port
                        && output_step.is_none()
                        && !translation.ends_at_resolver()
                }
                None => probe.vlan == group.gateway_vlan && !reached.contains(&router.patch_port),
            })
            .collect();

        // The fan-out's cost comes from copies sent to followers that did not request the frame.
        let followers: Vec<_> = unrequested(translation, deliveries)
            .filter(|delivery| !delivery.is_source)
            .collect();
        let source = deliveries.iter().find(|delivery| delivery.is_source);
        let localnets = deliveries
            .iter()
            .filter(|delivery| subject.localnets.contains_key(&delivery.port));
        let last_match = steps.iter().rfind(|step| step.priority.is_some());

        let summary = TraceSummary {
            sequence_number: self.next_sequence_number,
            lookups: translation.lookups,
            is_over_limit: translation.over_limit,
            is_steered: steps
                .first()
                .is_some_and(|step| step.priority == Some(STEERING_PRIORITY)),
            is_lost_behind_patch: missed
                .iter()
                .any(|router| outputs.contains(&*router.patch_port)),
            missed: missed.iter().map(|router| router.ofport).collect(),
            // Deduplicate, since a flow may reach a router through both an output and a flood.
            follower_count: followers
                .iter()
                .map(|delivery| &delivery.port)
                .collect::<BTreeSet<_>>()
                .len(),
            follower_lookups: followers.iter().map(|delivery| delivery.lookups).sum(),
            source_lookups: source.map_or(0, |delivery| delivery.lookups),
            localnet_lookups: localnets.map(|delivery| delivery.lookups).sum(),
            missed_localnets: subject
                .localnets
                .iter()
                .filter(|(port, (_, vlan))| *vlan == probe.vlan && !reached.contains(port))
                .map(|(_, (network, _))| network.clone())
                .collect(),
            is_startup: last_match.is_some_and(|step| step.cookie == STARTUP_COOKIE),
            flow: output_step.or(last_match).and_then(|step| flow_text(step)),
        };

        if let Some(last) = self.summaries.get(&probe) {
            self.are_outdated |= last.lookups != summary.lookups || last.missed != summary.missed;
        }
        self.summaries.insert(probe, summary);
        self.next_sequence_number += 1;
    }

    /// Returns the follower replies to trace in this check. Empty unless the bridge is steered.
    pub fn follower_replies(&mut self, subject: &Subject) -> Vec<FollowerReply> {
        if self.is_steered() {
            self.followers.start_check(subject)
        } else {
            self.followers = FollowerReplies::default();
            Vec::new()
        }
    }

    /// Records a follower trace. Returns `true` if the next kind of reply should be traced too,
    /// which is only worthwhile when some follower is losing replies.
    pub fn insert_follower(
        &mut self,
        reply: &FollowerReply,
        kind: TrafficKind,
        translation: &Translation,
    ) -> bool {
        let is_lost = self.followers.insert(reply, kind, translation);
        is_lost || self.followers.has_losses()
    }

    /// Returns a note if a one-off check on a steered bridge didn't cover every follower.
    #[must_use]
    pub fn untraced_followers(&self, group: &BridgeGroup) -> Option<String> {
        let traced = self.followers.count_traced();
        let total = group.followers.len();
        if !self.is_steered() || traced >= total {
            return None;
        }
        Some(format!(
            "replies were traced inside the integration bridge for only {traced} of {total} \
             followers; a running agent traces all of them over time"
        ))
    }

    /// Returns the routers affected by the loss of a probe. On a steered bridge, only the source is
    /// expected to receive frames from the uplink.
    fn affected_routers<'a>(
        &self,
        group: &'a BridgeGroup,
        probe: Probe,
        summary: &TraceSummary,
    ) -> Vec<&'a GatewayRouter> {
        // Multicast frames count as steered if any other frame is.
        let is_steered = summary.is_steered
            || probe.kind.is_multicast() && self.summaries.values().any(|other| other.is_steered);
        // `routers` yields the source first.
        let receiver_count = if is_steered && is_from_uplink(probe) {
            1
        } else {
            usize::MAX
        };
        group
            .routers()
            .take(receiver_count)
            .filter(|router| summary.missed.contains(&router.ofport))
            .collect()
    }

    /// Returns the probes that were lost without hitting the resubmit limit, possibly because of
    /// no-flood flags.
    #[must_use]
    pub fn lost(&self, group: &BridgeGroup) -> BTreeSet<Probe> {
        self.summaries
            .iter()
            .filter(|(probe, summary)| {
                !summary.is_over_limit && !self.affected_routers(group, **probe, summary).is_empty()
            })
            .map(|(probe, _)| *probe)
            .collect()
    }

    /// Returns `true` if any probe or follower reply was lost. These are retraced on every check.
    #[must_use]
    pub fn has_losses(&self, group: &BridgeGroup) -> bool {
        self.followers.has_losses() || !self.lost(group).is_empty()
    }

    fn uplink_traces(&self) -> impl DoubleEndedIterator<Item = (&Probe, &TraceSummary)> {
        self.summaries
            .iter()
            .filter(|(probe, _)| is_from_uplink(**probe))
    }

    /// Finds the first frame whose fan-out misses routers because of the resubmit limit, and
    /// returns their external ports.
    #[must_use]
    pub fn ports_beyond_limit(&self, group: &BridgeGroup) -> Vec<Arc<str>> {
        self.uplink_traces()
            .filter(|(_, summary)| summary.is_over_limit && !summary.is_localnet_flood())
            .map(|(probe, summary)| self.affected_routers(group, *probe, summary))
            .find(|routers| !routers.is_empty())
            .into_iter()
            .flatten()
            .map(|router| Arc::clone(&router.external_port))
            .collect()
    }

    /// Returns resubmit usage for the most expensive uplink frame, or `None` if nothing has been
    /// traced yet.
    #[must_use]
    pub fn resubmits(&self, subject: &Subject) -> Option<Resubmits> {
        let resubmits_used = |summary: &TraceSummary| {
            if summary.is_over_limit {
                RESUBMIT_LIMIT
            } else {
                summary.lookups.min(RESUBMIT_LIMIT - 1)
            }
        };
        // Iterate in reverse so that the first probe wins a tie.
        let (probe, summary) = self
            .uplink_traces()
            .rev()
            .max_by_key(|(_, summary)| resubmits_used(summary))?;
        let used = resubmits_used(summary);
        // Consider every frame, since one that is cheaper now may cost more per additional router.
        let headrooms = self.uplink_traces().filter_map(|(_, summary)| {
            summary.headroom(summary.follower_count, summary.follower_lookups)
        });
        let left = RESUBMIT_LIMIT - used;
        Some(Resubmits {
            frame: probe.kind.to_string(),
            vlan: probe.vlan,
            used,
            left,
            networks_left: headrooms.min(),
            localnets: if summary.is_localnet_flood() {
                localnets_on(subject, probe.vlan)
            } else {
                Vec::new()
            },
            advice: is_near_resubmit_limit(used).then(|| summary.advice()),
        })
    }

    /// Returns `true` if any frame from the uplink matched a steering flow.
    pub(super) fn is_steered(&self) -> bool {
        self.uplink_traces().any(|(_, summary)| summary.is_steered)
    }

    /// Estimates the capacity of a bridge without followers, assuming each would cost as much as
    /// the source.
    pub(super) fn headroom_from_source_cost(&self) -> Option<usize> {
        self.uplink_traces()
            .filter_map(|(_, summary)| summary.headroom(1, summary.source_lookups))
            .min()
    }

    /// Appends faults found in the traces and `no_flood`, skipping losses already explained by an
    /// entry in `faults`.
    pub fn add_faults(
        &self,
        subject: &Subject,
        no_flood: Option<&FollowerNoFlood>,
        faults: &mut Vec<Fault>,
    ) {
        let group = &subject.group;
        let port_fault_count = faults.len();

        // Add a placeholder per kind of reply, so that losses found only by the follower traces are
        // reported too.
        let behind_patch = TraceSummary {
            is_lost_behind_patch: true,
            ..TraceSummary::default()
        };
        let follower_traces = [TrafficKind::UnicastArp, TrafficKind::UnicastNa].map(|kind| {
            let probe = Probe {
                router: None,
                kind,
                vlan: group.gateway_vlan,
            };
            (probe, &behind_patch, Vec::new())
        });
        let probe_traces = self.summaries.iter().map(|(&probe, summary)| {
            (probe, summary, self.affected_routers(group, probe, summary))
        });

        for (probe, summary, mut affected) in probe_traces.chain(follower_traces) {
            let fault = if summary.is_over_limit {
                localnet_flood_fault(subject, probe, summary, affected)
            } else {
                // Steered replies only reach the source, so merge in the separate follower traces.
                let mut is_partial = false;
                if summary.is_lost_behind_patch && is_from_uplink(probe) {
                    let failing_followers: Vec<_> = group
                        .followers
                        .iter()
                        .filter(|router| {
                            self.followers.is_lost(router, probe.kind)
                                && affected.iter().all(|other| other.name != router.name)
                        })
                        .collect();
                    affected.extend(failing_followers);
                    is_partial = affected.len() < group.routers().count()
                        && (self.is_steered() || self.followers.has_losses())
                        && !self.followers.has_traced_all(group, probe.kind);
                }

                // Skip routers whose loss is explained by a no-flood flag or a port fault.
                let blocking_flags = no_flood
                    .filter(|flags| is_from_uplink(probe) && flags.traffic.contains(&probe.kind));
                affected.retain(|router| {
                    let is_explained = blocking_flags
                        .is_some_and(|flags| flags.ofports.contains(&router.ofport))
                        || faults
                            .iter()
                            .take(port_fault_count)
                            .any(|fault| fault.affects(router));
                    !is_explained
                });
                frames_dropped_fault(group, probe, summary, affected, is_partial)
            };

            let is_new = |new: &Fault| {
                faults
                    .iter()
                    .all(|old| (old.cause, &old.subject) != (new.cause, &new.subject))
            };
            if let Some(fault) = fault.filter(is_new) {
                faults.push(fault);
            }
        }
        if let Some(flags) = no_flood {
            faults.push(Fault::from_no_flood(group, flags));
        }
    }
}

/// Builds a `frames-dropped` fault for `routers`. `is_partial` indicates that untraced routers may
/// also be affected.
fn frames_dropped_fault(
    group: &BridgeGroup,
    probe: Probe,
    summary: &TraceSummary,
    routers: Vec<&GatewayRouter>,
    is_partial: bool,
) -> Option<Fault> {
    if routers.is_empty() {
        return None;
    }
    // A probe without a router comes from the uplink.
    let (frames, family) = match (probe.router, probe.kind) {
        (None, TrafficKind::UnicastArp) => (ARP_REPLIES, "IPv4"),
        (None, TrafficKind::UnicastNa) => (ADVERTISEMENTS, "IPv6"),
        (Some(_), TrafficKind::BroadcastArp) => ("ARP requests", "IPv4"),
        (Some(_), _) => ("neighbour solicitations", "IPv6"),
        // Initial resolution doesn't depend on announcements. Missed ones are reported as
        // `old-mac`.
        (None, _) => return None,
    };
    let bridge = &group.bridge;
    let networks = network_names(routers);
    let effect =
        format!("the affected gateway routers cannot resolve new {family} neighbours themselves");
    if summary.is_startup {
        return Some(Fault {
            what: format!(
                "ovnkube-node is starting, and until its first sync {bridge} drops the {frames} \
                 of {}",
                format_networks(&networks)
            ),
            effect,
            advice: Fault::STARTUP_ADVICE.to_owned(),
            networks,
            certainty: Certainty::ExpectedAtStartup,
            ..Fault::for_bridge(bridge, Cause::FramesDropped, frames)
        });
    }
    Some(Fault {
        what: match probe.router {
            None if is_partial => format!(
                "{frames} from the uplink of {bridge} do not reach at least the {}; not all \
                 followers were checked",
                format_networks(&networks)
            ),
            None => format!(
                "{frames} from the uplink of {bridge} do not reach {}",
                format_networks(&networks)
            ),
            Some(_) => format!(
                "{bridge} drops the {frames} of {}, and possibly of others",
                format_networks(&networks)
            ),
        },
        effect,
        advice: if summary.is_lost_behind_patch {
            "the frames are lost behind the patch port: look for a foreign flow on br-int and for \
             a disabled router port; if there is neither, read ovn-controller's log and restart it"
                .to_owned()
        } else if let Some(flow) = &summary.flow {
            format!(
                "they match the flow `{flow}`: remove it if it is foreign, otherwise restart \
                 ovnkube-node"
            )
        } else {
            "no flow matches them: restart ovnkube-node".to_owned()
        },
        networks,
        ..Fault::for_bridge(bridge, Cause::FramesDropped, frames)
    })
}

fn localnet_flood_fault(
    subject: &Subject,
    probe: Probe,
    summary: &TraceSummary,
    routers: Vec<&GatewayRouter>,
) -> Option<Fault> {
    if !is_from_uplink(probe) || !summary.is_localnet_flood() {
        return None;
    }
    let bridge = &subject.group.bridge;
    let vlan = vlan_suffix(probe.vlan);
    let networks = [summary.missed_localnets.clone(), network_names(routers)].concat();
    if networks.is_empty() {
        return None;
    }
    Some(Fault {
        what: format!(
            "a broadcast{vlan} exceeds Open vSwitch's limit of 4,096 resubmits, because this \
             node has too many ports in the localnet {}",
            format_networks(&localnets_on(subject, probe.vlan))
        ),
        effect: format!(
            "ports of {} miss broadcasts, such as failover announcements",
            format_networks(&networks)
        ),
        advice: summary.advice(),
        networks,
        certainty: Certainty::Certain,
        ..Fault::for_bridge(bridge, Cause::LookupLimit, format!("localnet{vlan}"))
    })
}

fn localnets_on(subject: &Subject, vlan: Option<u16>) -> Vec<String> {
    subject
        .localnets
        .values()
        .filter(|(_, localnet_vlan)| *localnet_vlan == vlan)
        .map(|(network, _)| network.clone())
        .collect()
}

const fn is_from_uplink(probe: Probe) -> bool {
    probe.router.is_none()
}

fn has_output(step: &Step) -> bool {
    step.actions.iter().any(|action| {
        action.starts_with("output:") || ["NORMAL", "FLOOD", "ALL"].contains(&action.as_str())
    })
}

fn flow_text(step: &Step) -> Option<String> {
    let text = format!(
        "cookie={},table={},priority={},{}",
        step.cookie, step.table, step.priority?, step.matched
    );
    Some(text.trim_end_matches(',').to_owned())
}
