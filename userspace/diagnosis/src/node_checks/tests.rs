//! Tests how node faults are detected, promoted to incidents and cleared.

use neighsteer_openflow::parse::parse_dump;
use neighsteer_ovn::{
    base::time::{Millis, Now},
    fixtures::{BRIDGE_MAC, Network, Node, Recorded},
    steering::plan::{Gates, Install, plan},
};

use super::*;
use crate::{
    audit::{Delivery, Translation},
    incidents::{Cause, Diagnosis, Finding, Incidents},
};

impl FaultHistory {
    /// Stores the result of a check that has fully succeeded.
    pub(crate) fn update(
        &mut self,
        check: &Check,
        faults: impl IntoIterator<Item = Fault>,
        began: Millis,
        ended: Millis,
    ) {
        let never_unchecked = |_: &Fault| false;
        self.update_partly(check, faults, never_unchecked, [began, ended]);
    }
}

const CHECK_INTERVAL_SECS: usize = 6;
/// With a check every 6 s, the first one after the 15.5 s grace period.
const AFTER_GRACE_SECS: u64 = 18;
/// The grace period during startup or a backlog.
const LONG_GRACE_SECS: u64 = 300;

/// Builds a bridge with the uplink on port 1, the source on port 2 and followers on ports 3 and 4.
fn example_bridge() -> Subject {
    let keep_defaults = |_: &mut Network| {};
    let no_localnet_ports = [];
    let node = Node::with_two_followers(keep_defaults, no_localnet_ports);
    Subject::new(node.topology().group("breth0").unwrap(), &node.rows())
}

fn at(second: u64) -> Now {
    Now {
        at: Millis(second * 1_000),
        wall_ms: second.cast_signed() * 1_000,
    }
}

fn finding(cause: Cause) -> Finding {
    Diagnosis {
        cause,
        ..Diagnosis::default()
    }
    .into()
}

/// Records `fault` on a node that also has an `answer-lost` and a `no-answer` finding, and returns
/// the causes that are reported. A finding is suppressed if it is only a symptom of the fault.
fn reported_causes(
    history: &mut FaultHistory,
    incidents: &Incidents,
    second: u64,
    fault: Option<Fault>,
) -> String {
    history.update(&Check::Flows, fault, at(second).at, at(second).at);
    let mut findings = vec![finding(Cause::AnswerLost), finding(Cause::NoAnswer)];
    history.explain(&mut findings, incidents, at(second));
    findings
        .iter()
        .map(|finding| finding.cause().to_string())
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn daemon_fault_suppresses_symptoms_before_being_reported() {
    let mut history = FaultHistory::default();
    let incidents = Incidents::default();
    for (second, state, expected) in [
        // `answer-lost` is suppressed at once, but the daemon recovers within the grace period.
        (0, DaemonState::Gone, "no-answer"),
        (15, DaemonState::Disconnected, "no-answer"),
        (16, DaemonState::Works, "no-answer"),
        // This outage lasts long enough to be reported.
        (20, DaemonState::Gone, "no-answer"),
        (38, DaemonState::Stalled, "daemon-down no-answer"),
        // The symptom stays suppressed for 16 s after the repair.
        (40, DaemonState::Works, "no-answer"),
        (56, DaemonState::Unknown, "answer-lost no-answer"),
    ] {
        assert_eq!(
            reported_causes(
                &mut history,
                &incidents,
                second,
                Daemon::Controller.fault(state)
            ),
            expected,
            "{second}"
        );
    }
}

#[test]
fn fault_does_not_close_older_incident() {
    let mut history = FaultHistory::default();
    let mut incidents = Incidents::default();
    incidents.update([finding(Cause::NoAnswer)], at(0));
    assert_eq!(
        reported_causes(
            &mut history,
            &incidents,
            60,
            Daemon::Switch.fault(DaemonState::Gone)
        ),
        "no-answer"
    );
}

#[test]
fn briefly_missing_flows_do_not_open_incident() {
    let mut history = FaultHistory::default();
    let incidents = Incidents::default();
    for second in (0..120).step_by(CHECK_INTERVAL_SECS) {
        let fault = Fault {
            // Each network is affected in only two consecutive checks.
            networks: vec![second.to_string(), (second + 6).to_string()],
            ..Fault::for_bridge(&"br-ex".into(), Cause::StaleFlows, "patch ports")
        };
        assert_eq!(
            reported_causes(&mut history, &incidents, second, Some(fault)),
            "answer-lost no-answer"
        );
    }
}

#[test]
fn backlog_is_reported_on_stall_or_after_five_minutes() {
    // Returns the second at which the fault is first reported. `waiting` gives the networks that
    // lack flows at a given second.
    let reported_at = |waiting: fn(u64) -> Vec<u64>| {
        let mut history = FaultHistory::default();
        let incidents = Incidents::default();
        (0..400).step_by(CHECK_INTERVAL_SECS).find(|&second| {
            let fault = Fault {
                networks: waiting(second).iter().map(u64::to_string).collect(),
                ..Fault::for_bridge(&"br-ex".into(), Cause::StaleFlows, "patch ports")
            };
            reported_causes(&mut history, &incidents, second, Some(fault)).contains("stale-flows")
        })
    };
    // The backlog keeps moving, and no network waits longer than 100 s.
    assert_eq!(reported_at(|second| (second..second + 100).collect()), None);
    // The backlog stops shrinking at 60 s.
    assert_eq!(
        reported_at(|second| (second.min(60)..100).collect()),
        Some(60 + AFTER_GRACE_SECS)
    );
    // The backlog keeps shrinking, but some networks wait for more than five minutes.
    assert_eq!(
        reported_at(|second| (second..500).collect()),
        Some(LONG_GRACE_SECS)
    );
    // Networks that receive their flows immediately aren't treated as a backlog.
    assert_eq!(
        reported_at(|second| {
            let stuck_network = 999;
            vec![second, stuck_network]
        }),
        Some(AFTER_GRACE_SECS)
    );
}

#[test]
fn recorded_nodes_pass_port_checks() {
    let network_segmentation = true;
    let disable_udn_arp_ndp_flood = true;
    let gates = Gates::new(network_segmentation, disable_udn_arp_ndp_flood).unwrap();
    for node in [
        Recorded::WITHOUT_AGENT,
        Recorded::STEERED,
        Recorded::EGRESS_IP,
        Recorded::LOCAL_GATEWAY,
        Recorded::VLAN,
        Recorded::SCAN_LIMIT,
    ] {
        let topology = node.topology();
        let rows = node.rows();
        assert_eq!(KnownPorts::default().check(&topology, &rows), []);
        for group in &topology.groups {
            let observed = crate::fixtures::observed(&node, &plan(group, gates, Install::Overlay));
            let bridge = Subject::new(group, &rows);
            assert_eq!(port_faults(&bridge, &observed.flows), []);
            assert_eq!(bridge.localnets.len(), group.secondary.len());
        }
    }
}

#[test]
fn stale_port_numbers_are_reported() {
    // Checks flows with ovnkube-node's cookie that use these port numbers for the uplink and the
    // second follower. The extra output to port 77, which does not exist, must be ignored.
    let fault_text = |uplink: u16, follower: u16| {
        let flows = format!(
            "cookie=0xdeff105, priority=100, ip, in_port=2, actions=output:{uplink}
             cookie=0xdeff105, priority=10, dl_dst={BRIDGE_MAC}, actions=output:2,output:3,output:{follower},output:77"
        );
        port_faults(&example_bridge(), &parse_dump(&flows).unwrap())
            .iter()
            .map(ToString::to_string)
            .collect::<String>()
    };
    let uplink = 1;
    let first_follower = 3;
    let second_follower = 4;
    let unused_port = 9;
    assert_eq!(fault_text(uplink, second_follower), "");
    assert!(fault_text(unused_port, second_follower).contains("stale port number 9"));
    assert!(fault_text(first_follower, second_follower).contains("stale port number 3"));
    assert!(fault_text(uplink, unused_port).contains("lack the patch port (4)"));
    assert!(
        port_faults(&example_bridge(), &[])[0]
            .what
            .contains("no ovnkube-node flow")
    );
}

#[test]
fn reports_network_headroom_and_warns_at_80_percent() {
    let bridge = example_bridge();
    let deliveries: Vec<_> = bridge
        .group
        .followers
        .iter()
        .map(|router| Delivery {
            router: Some(router.name.clone()),
            is_source: false,
            port: router.patch_port.clone(),
            lookups: 50,
            learns: true,
            cut_off: false,
        })
        .collect();
    // Returns the resubmits left, the networks left, and whether usage is near the limit.
    let headroom = |lookups: usize| {
        let mut traces = Traces::default();
        let translation = Translation {
            lookups,
            over_limit: lookups > 4_096,
            ..Translation::default()
        };
        let no_flows = [];
        let no_lost_probes = [].into();
        let (probe, ..) = bridge.probes(&no_flows, &no_lost_probes)[0];
        traces.insert(&bridge, probe, &translation, &deliveries);
        let resubmits = traces.resubmits(&bridge).unwrap();
        (
            resubmits.left,
            resubmits.networks_left,
            resubmits.is_near_limit(),
        )
    };
    // 80% of 4,096 is 3,276.8. The rest is enough for 16 more networks at 50 lookups each.
    assert_eq!(headroom(3_276), (4_096 - 3_276, Some(16), false));
    assert_eq!(headroom(3_277), (4_096 - 3_277, Some(16), true));
    // Usage that exceeds the limit no longer counts as near it.
    assert_eq!(headroom(4_120), (0, Some(0), false));
}

#[test]
fn new_and_cleared_faults_are_rechecked_immediately() {
    let mut history = FaultHistory::default();
    for (second, state, expected) in [
        // `Evidence` means at once, `Fault` as the budget allows, and `Timer` on schedule.
        (0, DaemonState::Works, Urgency::Timer),
        (6, DaemonState::Gone, Urgency::Evidence),
        (24, DaemonState::Gone, Urgency::Fault),
        (30, DaemonState::Works, Urgency::Evidence),
        (48, DaemonState::Works, Urgency::Timer),
    ] {
        let check = Check::Daemon(Daemon::Switch);
        let now = at(second).at;
        history.update(&check, Daemon::Switch.fault(state), now, now);
        assert_eq!(history.urgency(&check), expected, "{second}");
        assert_eq!(history.urgency(&Check::Flows), Urgency::Timer);
    }
}

#[test]
fn only_relevant_flow_changes_invalidate_traces() {
    let normal = "priority=0, actions=NORMAL";
    let arp = "priority=9, arp, actions=drop";
    let service = "priority=110, ip, nw_dst=10.0.0.1, actions=output:2";
    let ipv6_service = "cookie=0x5e, priority=110, ipv6, ipv6_dst=fd00::1, actions=output:2";
    let node_port = "priority=110, in_port=2, tcp6, tp_src=30080, actions=output:1";
    let all_of_ipv6 = "priority=999, ipv6, actions=drop";
    let mut traces = Traces::default();
    let multicast = "priority=500, ipv6, ipv6_dst=ff02::/16, actions=drop";
    for (flows, is_outdated) in [
        (&[normal][..], true),
        (&[normal, service], false),
        (&[normal, arp], true),
        (&[arp, normal], false),
        (&[arp, normal, ipv6_service, node_port], false),
        (&[arp, normal, all_of_ipv6], true),
        (&[arp, normal, all_of_ipv6, multicast], true),
    ] {
        let no_ports = [];
        traces.invalidate_if_changed(&parse_dump(&flows.join("\n")).unwrap(), &no_ports);
        assert_eq!(
            std::mem::take(&mut traces.are_outdated),
            is_outdated,
            "{flows:?}"
        );
    }
}

#[test]
fn startup_drop_flow_has_five_minute_grace_period() {
    let bridge = example_bridge();
    for (cookie, advice_prefix, grace_secs) in [
        // The cookie of the drop flow that ovnkube-node installs during startup.
        ("0x305", "wait", LONG_GRACE_SECS),
        ("0xbad", "they match the flow", AFTER_GRACE_SECS),
    ] {
        let trace = format!(
            "bridge(\"breth0\")\n----------------\n 0. arp,in_port=2,arp_op=1, priority 499, \
             cookie {cookie}\n    drop\n\nDatapath actions: drop\n"
        );
        let no_flows = [];
        let no_lost_probes = [].into();
        let (request, ..) = bridge
            .probes(&no_flows, &no_lost_probes)
            .into_iter()
            .find(|(probe, ..)| probe.router.is_some())
            .unwrap();
        let mut traces = Traces::default();
        let mut faults = Vec::new();
        let no_deliveries = [];
        traces.insert(
            &bridge,
            request,
            &Translation::parse(&trace),
            &no_deliveries,
        );
        let port_flags = None;
        traces.add_faults(&bridge, port_flags, &mut faults);
        let [fault] = faults.try_into().unwrap();
        assert!(fault.advice.starts_with(advice_prefix), "{fault}");
        let mut history = FaultHistory::default();
        let incidents = Incidents::default();
        let reported = (0..400).step_by(CHECK_INTERVAL_SECS).find(|second| {
            reported_causes(&mut history, &incidents, *second, Some(fault.clone()))
                .contains("frames-dropped")
        });
        assert_eq!(reported, Some(grace_secs));
    }
}

#[test]
fn failed_check_does_not_clear_confirmed_fault() {
    let mut history = FaultHistory::default();
    let incidents = Incidents::default();
    let fault = Fault::for_bridge(&"br-ex".into(), Cause::StaleFlows, "eth0");
    for second in [0, AFTER_GRACE_SECS] {
        reported_causes(&mut history, &incidents, second, Some(fault.clone()));
    }
    for (second, has_failed, expected_findings) in [(24, true, 1), (600, true, 1), (606, false, 0)]
    {
        let now = at(second).at;
        let no_faults = [];
        history.update_partly(&Check::Flows, no_faults, |_| has_failed, [now, now]);

        let mut findings = Vec::new();
        history.explain(&mut findings, &incidents, at(second));
        assert_eq!(findings.len(), expected_findings, "{second}");
    }
}

#[test]
fn incident_stays_open_while_input_is_unreadable() {
    let mut unchecked = Unchecked::default();
    let mut incidents = Incidents::default();
    let bridge = "br-ex".into();
    incidents.update([Cause::OldMac, Cause::Flood].map(finding), at(0));
    let failed = "not checked: the MAC bindings (refused)";
    for (second, error, open_count, expected_text) in [
        (2, Some("refused"), 2, failed),
        // `flood` closes, because only `old-mac` depends on the MAC bindings.
        (600, Some("refused"), 1, failed),
        (602, None, 1, ""),
        (612, None, 0, ""),
        // Outages short enough to be a restart aren't reported.
        (614, Some("refused"), 0, ""),
        (630, Some("refused"), 0, failed),
    ] {
        unchecked.note(&bridge, Input::Bindings, error, at(second).at);
        // The bridge still exists, so this only expires old entries.
        unchecked.retain(|_| true, at(second).at);
        incidents.update_partly([], |incident| unchecked.keeps_open(incident), at(second));
        let text: String = unchecked
            .messages(&incidents)
            .map(|(.., text)| text)
            .collect();
        assert_eq!(incidents.open().count(), open_count, "{second}");
        assert_eq!(text, expected_text, "{second}");
    }
}

#[test]
fn incident_stays_open_after_agent_or_switch_stalls() {
    let mut incidents = Incidents::default();
    incidents.update([Cause::OldMac, Cause::Flood].map(finding), at(0));
    for (second, last_stall_second, open_count) in [
        // Both incidents are within their 10 s quiet period.
        (8, 8, 2),
        // `flood` closes, but a stall keeps `old-mac` open for 15 s.
        (60, 60, 1),
        (60 + 14, 60, 1),
        (60 + 16, 60, 0),
    ] {
        let last_stall = at(last_stall_second).at;
        let now = at(second);
        incidents.update_partly(
            [],
            |incident| Unchecked::follows_stall(incident, last_stall, now.at),
            now,
        );
        assert_eq!(incidents.open().count(), open_count, "{second}");
    }
}

#[test]
fn database_rebuild_is_distinguished_from_single_stale_port() {
    for (outputs, needs_restart) in [
        // A database rebuild has renumbered all patch ports.
        ("output:12,output:13,output:14", false),
        // Only the default network has flows so far.
        ("output:2", false),
        // One follower's port number is stale.
        ("output:2,output:3,output:14", true),
    ] {
        let flow = format!(
            "cookie=0xdeff105, table=0, priority=10,dl_dst={BRIDGE_MAC} actions={outputs},NORMAL"
        );
        let fault = port_faults(&example_bridge(), &parse_dump(&flow).unwrap()).remove(0);
        assert_eq!(fault.advice.contains("restart"), needs_restart, "{fault}");
        let mut history = FaultHistory::default();
        for (second, is_open) in [(0, false), (60, needs_restart), (LONG_GRACE_SECS + 1, true)] {
            let causes = reported_causes(
                &mut history,
                &Incidents::default(),
                second,
                Some(fault.clone()),
            );
            assert_eq!(causes.contains("stale-flows"), is_open, "{fault}");
        }
    }
}
