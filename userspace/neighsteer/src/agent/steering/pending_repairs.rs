//! Works out from a bridge's flow and port events whether our flows or flags need repair. This
//! module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use neighsteer_openflow::{
    event::{FlowEvent, PortEvent},
    flow::{Flow, FlowKey},
    ids::Port,
    matching::{Match, Protocol},
};
use neighsteer_ovn::steering::plan::{BridgePlan, COOKIE, ManagerBehaviours, StaticFdb};

/// The repairs needed after a batch of flow and port events: flows to restore, or a full
/// comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PendingRepairs {
    /// Our flows that were deleted or modified and have not been restored.
    pub(super) missing_flows: BTreeMap<FlowKey, Flow>,
    /// How many times one of the planned flows was deleted or changed.
    pub(super) loss_count: u64,
    /// Whether the whole bridge must be compared with its plan.
    pub(super) needs_comparison: bool,
    /// Whether another program changed a flow on which ours depend.
    pub(super) is_plan_outdated: bool,
}

impl PendingRepairs {
    /// Whether no flow needs restoring and no comparison is needed. Ignores `is_plan_outdated`.
    #[must_use]
    pub(super) fn is_empty(&self) -> bool {
        self.missing_flows.is_empty() && !self.needs_comparison
    }

    /// Records the effect of a flow event on the `wanted` flows. Events from our own writes need
    /// no repair.
    pub(super) fn record_flow_event(
        &mut self,
        wanted: &BTreeMap<FlowKey, Flow>,
        event: &FlowEvent,
    ) {
        match event {
            FlowEvent::Deleted(flow) => {
                let key = flow.key();
                match wanted.get(&key) {
                    Some(ours) if flow.cookie == ours.cookie => self.mark_lost(key, ours),
                    // A foreign flow with the same table, priority and match as ours was deleted.
                    Some(_) => self.needs_comparison = true,
                    None => {}
                }
            }
            FlowEvent::Added(flow) | FlowEvent::Modified(flow) => {
                let key = flow.key();
                match wanted.get(&key) {
                    // A foreign flow replaced ours; restoring ours would overwrite it.
                    Some(ours) if flow.cookie != ours.cookie => {
                        self.missing_flows.remove(&key);
                        self.needs_comparison = true;
                    }
                    Some(ours) if flow.actions != ours.actions => self.mark_lost(key, ours),
                    Some(_) => {
                        self.missing_flows.remove(&key);
                    }
                    // An unplanned flow with our cookie must be deleted.
                    None => self.needs_comparison |= flow.cookie == COOKIE,
                }
            }
            // The switch pauses a monitor that falls behind, so events may have been missed.
            FlowEvent::Paused => {}
            FlowEvent::Resumed => self.needs_comparison = true,
        }
    }

    /// Sets `is_plan_outdated` if the event affects a service address or indicates a different
    /// ovnkube-node release.
    pub(super) fn check_for_outdated_plan(
        &mut self,
        plan: &BridgePlan,
        manager: &ManagerBehaviours,
        event: &FlowEvent,
    ) {
        self.is_plan_outdated |= manager.is_outdated_by(event);
        if let FlowEvent::Added(flow) | FlowEvent::Modified(flow) | FlowEvent::Deleted(flow) = event
        {
            self.is_plan_outdated |= plan.services.is_some_and(|scope| scope.depends_on(flow));
        }
    }

    fn mark_lost(&mut self, key: FlowKey, ours: &Flow) {
        // A flow that is built to survive ovnkube-node's syncs is installed as two entries. Each
        // produces an event, so only count the first.
        let is_new = self.missing_flows.insert(key, ours.clone()).is_none();
        if is_new && ours.cookie == COOKIE {
            self.loss_count += 1;
        }
    }

    /// Sets `needs_comparison` if a port event leaves a no-flood flag or the static FDB entry
    /// different from the plan.
    pub(super) fn record_port_event(&mut self, plan: &BridgePlan, event: &PortEvent) {
        match event {
            PortEvent::Added(port) | PortEvent::Modified(port) => {
                // A recreated port has lost its static FDB entry.
                let points_to_port =
                    |fdb: &StaticFdb| fdb.openflow_port == Port::Number(port.ofport);
                let lost_fdb_entry = matches!(event, PortEvent::Added(_))
                    && plan.static_fdb.as_ref().is_some_and(points_to_port);
                let must_flood = plan.flood.contains(&port.ofport);
                let must_not_flood = plan.no_flood.contains(&port.ofport);
                let has_wrong_flag =
                    (must_flood && port.no_flood) || (must_not_flood && !port.no_flood);
                self.needs_comparison |= lost_fdb_entry || has_wrong_flag;
            }
            // Port deletions reach the plan through the database instead.
            PortEvent::Deleted(_) => {}
        }
    }
}

/// Returns matches covering every flow that could conflict with the plan or that the plan depends
/// on, based on its protocols and the shared MAC. If the plan handles more than ARP and ICMPv6,
/// returns a single catch-all match.
#[must_use]
pub(super) fn covering_matches(plan: &BridgePlan) -> Vec<Match> {
    let protocol_matches: BTreeSet<Match> = plan
        .flows
        .iter()
        .map(|flow| Match {
            protocol: flow.matches.protocol,
            ..Match::default()
        })
        .collect();
    let to_node = plan.static_fdb.as_ref().map(|fdb| Match {
        dl_dst: Some(fdb.mac),
        ..Match::default()
    });

    let is_arp_or_icmp6 =
        |matches: &Match| matches!(matches.protocol, Some(Protocol::Arp | Protocol::Icmp6));
    if protocol_matches.iter().all(is_arp_or_icmp6) {
        protocol_matches.into_iter().chain(to_node).collect()
    } else {
        vec![Match::default()]
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_common::ids::OfPort;
    use neighsteer_openflow::description::PortDescription;

    use super::*;

    const OURS: &str = "cookie=0x6e65696768737472, priority=52, table=0, in_port=1, \
                        dl_dst=02:42:ac:12:00:03, arp, actions=output:2,NORMAL";

    fn flow(text: &str) -> Flow {
        text.parse().unwrap()
    }

    fn wanted() -> BTreeMap<FlowKey, Flow> {
        [(flow(OURS).key(), flow(OURS))].into()
    }

    fn repairs_after(events: &[FlowEvent]) -> PendingRepairs {
        let mut repairs = PendingRepairs::default();
        for event in events {
            repairs.record_flow_event(&wanted(), event);
        }
        repairs
    }

    #[test]
    fn our_own_writes_cause_no_damage() {
        let old = flow(&OURS.replace("in_port=1", "in_port=9"));
        let repairs = repairs_after(&[FlowEvent::Added(flow(OURS)), FlowEvent::Deleted(old)]);
        assert!(repairs.is_empty(), "{repairs:?}");
    }

    #[test]
    fn deleted_or_modified_flow_is_restored() {
        let changed = flow(&OURS.replace("output:2,NORMAL", "drop"));
        for event in [
            FlowEvent::Deleted(flow(OURS)),
            FlowEvent::Modified(changed.clone()),
            FlowEvent::Deleted(changed),
        ] {
            let repairs = repairs_after(std::slice::from_ref(&event));
            assert_eq!(
                repairs.missing_flows.values().collect::<Vec<_>>(),
                [&flow(OURS)],
                "{event:?}"
            );
            assert_eq!((repairs.loss_count, repairs.needs_comparison), (1, false));
        }
    }

    #[test]
    fn readded_flow_is_counted_but_not_restored() {
        let repairs =
            repairs_after(&[FlowEvent::Deleted(flow(OURS)), FlowEvent::Added(flow(OURS))]);
        assert!(repairs.is_empty());
        assert_eq!(repairs.loss_count, 1);
    }

    #[test]
    fn conflicting_foreign_flow_triggers_comparison() {
        let theirs = flow(&OURS.replace("0x6e65696768737472", "0xdeff105"));
        let repairs = repairs_after(&[
            FlowEvent::Deleted(flow(OURS)),
            FlowEvent::Added(theirs.clone()),
        ]);
        assert!(repairs.missing_flows.is_empty() && repairs.needs_comparison);
        assert!(repairs_after(&[FlowEvent::Modified(theirs.clone())]).needs_comparison);
        assert!(
            repairs_after(&[FlowEvent::Deleted(theirs)]).needs_comparison,
            "steering may resume once the foreign flow is gone"
        );
    }

    #[test]
    fn unrelated_foreign_flows_are_ignored() {
        let theirs = flow("cookie=0xdeff105, priority=11, table=0, in_port=1, arp, actions=NORMAL");
        let repairs =
            repairs_after(&[FlowEvent::Added(theirs.clone()), FlowEvent::Deleted(theirs)]);
        assert!(repairs.is_empty());
    }

    #[test]
    fn resumed_monitor_triggers_full_comparison() {
        assert!(repairs_after(&[FlowEvent::Paused]).is_empty());
        assert!(repairs_after(&[FlowEvent::Resumed]).needs_comparison);
    }

    #[test]
    fn only_mismatched_flags_trigger_comparison() {
        let number = |port: i64| OfPort::from_column(Some(port)).unwrap();
        let uplink = 1;
        let source = 2;
        let follower = 3;
        let plan = BridgePlan {
            no_flood: [number(follower)].into(),
            flood: [number(source)].into(),
            ..BridgePlan::empty(&"br-ex".into())
        };
        let needs_comparison = |port, no_flood| {
            let mut repairs = PendingRepairs::default();
            repairs.record_port_event(
                &plan,
                &PortEvent::Modified(PortDescription {
                    ofport: number(port),
                    name: String::new(),
                    no_flood,
                }),
            );
            repairs.needs_comparison
        };
        for no_flood in [false, true] {
            assert_eq!(needs_comparison(follower, no_flood), !no_flood);
            assert_eq!(needs_comparison(source, no_flood), no_flood);
        }
        let no_flood = true;
        assert!(!needs_comparison(uplink, no_flood));
    }

    #[test]
    fn covering_matches_select_planned_protocols_or_all_flows() {
        let arp = flow(OURS);
        let any_protocol = flow("priority=9, table=0, in_port=3, actions=drop");
        let matches_for = |flows| {
            covering_matches(&BridgePlan {
                flows,
                ..BridgePlan::default()
            })
        };
        assert_eq!(
            matches_for(vec![arp.clone()]),
            [flow("arp, actions=drop").matches]
        );
        assert_eq!(matches_for(vec![arp, any_protocol]), [Match::default()]);
    }
}
