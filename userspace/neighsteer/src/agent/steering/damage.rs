//! Decides whether events of a bridge concern our flows and flags. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    openflow::{Flow, FlowEvent, FlowKey, Match, Port, PortEvent, Protocol},
    plan::{BridgePlan, COOKIE, ManagerSigns, StaticFdb},
};

/// The repairs that a batch of a bridge's flow and port events requires: flows to restore, or a full comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Damage {
    /// Flows of ours that were deleted or changed and did not come back.
    pub(super) lost: BTreeMap<FlowKey, Flow>,
    /// How many times one of the planned flows was deleted or changed.
    pub(super) losses: u64,
    /// Whether the whole bridge must be compared with its plan.
    pub(super) compare: bool,
    /// Whether another program changed a flow on which ours depend.
    pub(super) dependencies: bool,
}

impl Damage {
    /// Whether no flow needs restoring and no comparison is needed. Ignores `dependencies`.
    #[must_use]
    pub(super) fn is_empty(&self) -> bool {
        self.lost.is_empty() && !self.compare
    }

    /// Records the effect of a flow event on the `wanted` flows. Events from our own writes cause
    /// no damage.
    pub(super) fn flow(&mut self, wanted: &BTreeMap<FlowKey, Flow>, event: &FlowEvent) {
        match event {
            FlowEvent::Deleted(flow) => {
                let key = flow.key();
                match wanted.get(&key) {
                    Some(ours) if flow.cookie == ours.cookie => self.mark_lost(key, ours),
                    // Another program's flow with the table, priority and match of ours is gone.
                    Some(_) => self.compare = true,
                    None => {}
                }
            }
            FlowEvent::Added(flow) | FlowEvent::Modified(flow) => {
                let key = flow.key();
                match wanted.get(&key) {
                    Some(ours) if flow.cookie != ours.cookie => {
                        self.lost.remove(&key);
                        self.compare = true;
                    }
                    Some(ours) if flow.actions != ours.actions => self.mark_lost(key, ours),
                    Some(_) => {
                        self.lost.remove(&key);
                    }
                    None => self.compare |= flow.cookie == COOKIE,
                }
            }
            FlowEvent::Paused => {}
            FlowEvent::Resumed => self.compare = true,
        }
    }

    /// Sets `dependencies` if the event concerns a service address, or shows another release of ovnkube-node.
    pub(super) fn dependency(
        &mut self,
        plan: &BridgePlan,
        manager: &ManagerSigns,
        event: &FlowEvent,
    ) {
        self.dependencies |= manager.is_outdated_by(event);
        if let FlowEvent::Added(flow) | FlowEvent::Modified(flow) | FlowEvent::Deleted(flow) = event
        {
            self.dependencies |= plan.services.is_some_and(|scope| scope.depends_on(flow));
        }
    }

    fn mark_lost(&mut self, key: FlowKey, ours: &Flow) {
        // Each half of a lasting flow has an event of its own.
        let is_new = self.lost.insert(key, ours.clone()).is_none();
        self.losses += u64::from(is_new && ours.cookie == COOKIE);
    }

    /// Sets `compare` if a port event leaves a no-flood flag or the static FDB entry different from
    /// the plan.
    pub(super) fn port(&mut self, plan: &BridgePlan, event: &PortEvent) {
        match event {
            PortEvent::Added(port) | PortEvent::Modified(port) => {
                // A recreated port has lost its static FDB entry.
                let is_host = |fdb: &StaticFdb| fdb.leads_to == Port::Number(port.ofport);
                self.compare |= matches!(event, PortEvent::Added(_))
                    && plan.static_fdb.as_ref().is_some_and(is_host);
                let must_flood = plan.flood.contains(&port.ofport);
                let must_not_flood = plan.no_flood.contains(&port.ofport);
                self.compare |= (must_flood && port.no_flood) || (must_not_flood && !port.no_flood);
            }
            // The plan follows deleted ports through the database.
            PortEvent::Deleted(_) => {}
        }
    }
}

/// The matches that select every flow which can collide with the plan's flows, or on which they depend: their protocols
/// and the shared MAC. If the plan has flows for more than ARP and ICMPv6, one match that selects all flows.
#[must_use]
pub(super) fn cover(plan: &BridgePlan) -> Vec<Match> {
    let kinds = plan.flows.iter().map(|flow| Match {
        protocol: flow.matches.protocol,
        ..Match::default()
    });
    let to_node = plan.static_fdb.as_ref().map(|fdb| Match {
        dl_dst: Some(fdb.mac),
        ..Match::default()
    });
    let kinds: BTreeSet<Match> = kinds.collect();
    let is_narrow = |kind: &Match| matches!(kind.protocol, Some(Protocol::Arp | Protocol::Icmp6));
    if kinds.iter().all(is_narrow) {
        kinds.into_iter().chain(to_node).collect()
    } else {
        vec![Match::default()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ids::OfPort, openflow::PortDescription};

    const OURS: &str = "cookie=0x6e65696768737472, priority=52, table=0, in_port=1, \
                        dl_dst=02:42:ac:12:00:03, arp, actions=output:2,NORMAL";

    fn flow(text: &str) -> Flow {
        text.parse().unwrap()
    }

    fn wanted() -> BTreeMap<FlowKey, Flow> {
        [(flow(OURS).key(), flow(OURS))].into()
    }

    fn damage_after(events: &[FlowEvent]) -> Damage {
        let mut damage = Damage::default();
        for event in events {
            damage.flow(&wanted(), event);
        }
        damage
    }

    #[test]
    fn our_own_writes_cause_no_damage() {
        let old = flow(&OURS.replace("in_port=1", "in_port=9"));
        let damage = damage_after(&[FlowEvent::Added(flow(OURS)), FlowEvent::Deleted(old)]);
        assert!(damage.is_empty(), "{damage:?}");
    }

    #[test]
    fn a_flow_of_ours_that_was_deleted_or_changed_is_put_back_as_it_is_wanted() {
        let changed = flow(&OURS.replace("output:2,NORMAL", "drop"));
        for event in [
            FlowEvent::Deleted(flow(OURS)),
            FlowEvent::Modified(changed.clone()),
            FlowEvent::Deleted(changed),
        ] {
            let damage = damage_after(std::slice::from_ref(&event));
            assert_eq!(
                damage.lost.values().collect::<Vec<_>>(),
                [&flow(OURS)],
                "{event:?}"
            );
            assert_eq!((damage.losses, damage.compare), (1, false));
        }
    }

    #[test]
    fn a_flow_that_came_back_is_counted_and_not_put_back_again() {
        let damage = damage_after(&[FlowEvent::Deleted(flow(OURS)), FlowEvent::Added(flow(OURS))]);
        assert!(damage.is_empty());
        assert_eq!(damage.losses, 1);
    }

    #[test]
    fn a_flow_of_another_program_in_our_place_is_looked_at_before_anything_is_written() {
        let theirs = flow(&OURS.replace("0x6e65696768737472", "0xdeff105"));
        let damage = damage_after(&[
            FlowEvent::Deleted(flow(OURS)),
            FlowEvent::Added(theirs.clone()),
        ]);
        assert!(damage.lost.is_empty() && damage.compare);
        assert!(damage_after(&[FlowEvent::Modified(theirs.clone())]).compare);
        assert!(
            damage_after(&[FlowEvent::Deleted(theirs)]).compare,
            "we may resume"
        );
    }

    #[test]
    fn unrelated_flows_of_other_programs_cause_no_damage() {
        let theirs = flow("cookie=0xdeff105, priority=11, table=0, in_port=1, arp, actions=NORMAL");
        let damage = damage_after(&[FlowEvent::Added(theirs.clone()), FlowEvent::Deleted(theirs)]);
        assert!(damage.is_empty());
    }

    #[test]
    fn after_a_pause_the_bridge_is_compared_as_a_whole() {
        assert!(damage_after(&[FlowEvent::Paused]).is_empty());
        assert!(damage_after(&[FlowEvent::Resumed]).compare);
    }

    #[test]
    fn only_a_flag_that_differs_from_the_plan_causes_a_comparison() {
        let number = |port: i64| OfPort::from_column(Some(port)).unwrap();
        let plan = BridgePlan {
            no_flood: [number(3)].into(),
            flood: [number(2)].into(),
            ..BridgePlan::empty(&"br-ex".into())
        };
        let needs_comparison = |port, no_flood| {
            let mut damage = Damage::default();
            damage.port(
                &plan,
                &PortEvent::Modified(PortDescription {
                    ofport: number(port),
                    name: String::new(),
                    no_flood,
                }),
            );
            damage.compare
        };
        assert!(needs_comparison(3, false) && needs_comparison(2, true));
        assert!(
            !needs_comparison(3, true) && !needs_comparison(2, false) && !needs_comparison(1, true)
        );
    }

    #[test]
    fn a_watch_covers_the_kinds_of_our_flows_or_everything() {
        let arp = flow(OURS);
        let validation = flow("priority=9, table=0, in_port=3, actions=drop");
        let matches_for = |flows| {
            cover(&BridgePlan {
                flows,
                ..BridgePlan::default()
            })
        };
        assert_eq!(
            matches_for(vec![arp.clone()]),
            [flow("arp, actions=drop").matches]
        );
        assert_eq!(matches_for(vec![arp, validation]), [Match::default()]);
    }
}
