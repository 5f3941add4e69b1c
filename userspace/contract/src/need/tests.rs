//! Tests the steering verdict across router counts, meter settings and gateway modes.
//!
//! The verdict says whether copying ARP and NDP frames to every gateway router overloads a bridge,
//! by exceeding either OVN's meter (a packet rate limit) or the limit of 4096 resubmits per frame.
//! It answers the question "does this bridge need steering?"

use super::{Answer, Cost, Load, Meter, NoEvidence, Step};

const DEFAULT_METER: Meter = Meter::Packets { rate: 25, burst: 0 };
/// Per-router cost of a request for the node's address.
const REQUEST_RESUBMITS: usize = 121;
const ROUTERS_WITHIN_LIMIT: usize = 4_096 / REQUEST_RESUBMITS;

/// The load of an unsteered bridge with `routers` gateway routers, as if it had been traced.
fn traced_load(routers: usize, meter: Meter) -> Load {
    let localnet_ports = 0;
    let is_steered = Some(false);
    let mut load = Load::estimated(&[(routers, localnet_ports)], is_steered);
    load.is_estimate = false;
    load.setup.meter = meter;
    load.node_request = Some(Cost::new(
        routers * REQUEST_RESUBMITS,
        Some(ROUTERS_WITHIN_LIMIT.saturating_sub(routers)),
    ));
    load
}

#[test]
fn default_meter_is_hit_before_resubmit_limit() {
    for (routers, answer, spare_networks) in [
        (6, Answer::No, 19),
        (21, Answer::Soon, 4),
        (25, Answer::Soon, 0),
        (26, Answer::Yes, 0),
        (101, Answer::Yes, 0),
    ] {
        let need = traced_load(routers, DEFAULT_METER).need();
        assert_eq!(need.answer, answer, "{need}");
        assert_eq!(need.spare_networks, Some(spare_networks), "{need}");
        assert_eq!(need.routers_within_meter, Some(routers.min(25)));
    }
    let text = traced_load(46, DEFAULT_METER).need().to_string();
    assert!(text.contains("only 25 of 46") && text.contains("pods of 21 networks"));
}

#[test]
fn burst_size_overrides_rate() {
    let meter = |burst| Meter::Packets { rate: 25, burst };
    assert_eq!(traced_load(26, meter(100)).need().answer, Answer::No);
    assert_eq!(traced_load(11, meter(10)).need().answer, Answer::Yes);
}

#[test]
fn node_request_over_limit_is_reported_as_harmless() {
    let need = traced_load(46, Meter::Unlimited).need();
    assert_eq!(need.answer, Answer::Soon);
    assert_eq!(need.spare_networks, Some(0));
    assert!(need.to_string().contains("over 4096 resubmit actions"));
    assert_eq!(
        traced_load(101, Meter::Unlimited).need().answer,
        Answer::Yes
    );
}

#[test]
fn unchecked_limit_prevents_all_clear() {
    let untraced_load = |routers| Load {
        frames: None,
        node_request: None,
        ..traced_load(routers, DEFAULT_METER)
    };
    assert_eq!(
        traced_load(6, Meter::NotRead).need().answer,
        Answer::Unknown
    );
    assert_eq!(untraced_load(6).need().answer, Answer::Unknown);
    assert_eq!(untraced_load(26).need().answer, Answer::Yes);
}

#[test]
fn steering_is_not_recommended_for_localnet_flood() {
    let spare_routers = Some(0);
    let load = Load {
        frames: Some(Cost::new(4_096, spare_routers)),
        localnet_advice: Some("move pods".to_owned()),
        ..traced_load(3, DEFAULT_METER)
    };
    // `NoCure` means that the bridge is over the limit and steering would not help.
    assert_eq!(load.need().answer, Answer::NoCure);
    assert!(load.need().to_string().contains("move pods"));
}

#[test]
fn estimated_verdict_includes_caveats() {
    let routers = 101;
    let localnet_ports = 0;
    let is_steered = None;
    let text = Load::estimated(&[(routers, localnet_ports)], is_steered)
        .need()
        .to_string();
    assert!(text.starts_with("needs steering, unless it is steered already"));
    assert!(text.contains("(an estimate)"));
}

#[test]
fn meter_load_scales_with_routers_and_addresses() {
    for (routers, addresses_at_once, step) in [
        (1, 25, Step::Nothing),
        (5, 5, Step::Nothing),
        (12, 2, Step::Heal),
        (16, 1, Step::Heal),
        (26, 0, Step::Steer),
    ] {
        let need = traced_load(routers, DEFAULT_METER).need();
        assert_eq!(need.addresses_at_once, Some(addresses_at_once));
        assert_eq!(need.step, step);
        let gives_all_clear = need.summary.contains("does not need");
        assert_eq!(gives_all_clear, step == Step::Nothing);
    }
}

#[test]
fn observed_failures_override_prediction() {
    let mut load = traced_load(5, DEFAULT_METER);
    load.observed.stale_macs = true;
    assert_eq!(load.need().step, Step::Heal);
    load.observed.resubmit_limit = true;
    assert_eq!(load.need().answer, Answer::Unknown);
    load.observed.meter_loss = true;
    assert_eq!(load.need().answer, Answer::Yes);
}

#[test]
fn meter_affects_all_pods_only_in_shared_gateway_mode() {
    let mut load = traced_load(40, DEFAULT_METER);
    assert!(load.need().to_string().contains("first IPv4 connections"));
    load.setup.is_local_gateway = true;
    let text = load.need().to_string();
    assert_eq!(load.need().step, Step::Heal);
    assert!(
        text.contains("EgressIP") && !text.contains("old MAC") && !text.contains("connections"),
        "{text}"
    );
}

#[test]
fn verdict_reports_single_resubmit_count() {
    let text = traced_load(31, DEFAULT_METER).need().to_string();
    assert_eq!(text.matches("of 4096").count(), 1, "{text}");
    // 31 routers at 121 resubmits each.
    assert!(text.contains("3751 of 4096"), "{text}");
}

#[test]
fn localnet_ports_are_counted_per_vlan() {
    let answer = |vlans: &[_]| {
        let is_steered = None;
        let mut load = Load::estimated(vlans, is_steered);
        load.setup.meter = DEFAULT_METER;
        load.need().answer
    };
    // One (routers, localnet ports) pair per VLAN. At 20 resubmits per port, 300 exceed the limit.
    assert_eq!(answer(&[(3, 300)]), Answer::NoCure);
    assert_eq!(answer(&[(3, 0), (0, 300)]), Answer::NoCure);
    assert_eq!(answer(&[(3, 150), (0, 150)]), Answer::No);
}

#[test]
fn steering_is_advised_where_healing_alone_cannot_work() {
    let offloaded = |routers| {
        let mut load = traced_load(routers, DEFAULT_METER);
        load.setup.no_evidence = Some(NoEvidence::HardwareOffload);
        load
    };
    let mut with_stale_macs = offloaded(5);
    with_stale_macs.observed.stale_macs = true;
    let mut local_gateway = offloaded(40);
    local_gateway.setup.is_local_gateway = true;
    for load in [offloaded(12), with_stale_macs, local_gateway] {
        let need = load.need();
        assert_eq!((need.answer, need.step), (Answer::No, Step::Steer));
        assert!(need.summary.starts_with("needs steering"), "{need}");
        let text = need.to_string();
        assert!(!text.contains("needs healing"), "{text}");
        assert!(text.contains("cannot work here: with hardware offload"));
    }

    let small = offloaded(5).need();
    assert_eq!(small.step, Step::Nothing);
    assert!(!small.to_string().contains("healing"), "{small}");
}
