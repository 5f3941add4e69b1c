//! Checks that the eBPF programs produce the same verdicts and notes as the native classifier,
//! which is the same code compiled for userspace. `TEST_RUN` is `BPF_PROG_TEST_RUN`, which runs a
//! program on one frame without attaching it.

use std::{collections::BTreeMap, net::Ipv6Addr};

use neighsteer_common::{
    abi::{CheckCounts, CounterKey, Direction, Settings},
    check::Validate,
    classify::classify,
    frame::{Bytes, OuterTag},
    node_addresses::NodeAddresses,
    policy::Policy,
    verdict::{Decision, Kind, Verdict},
};
use neighsteer_tests::{
    corpus,
    frames::{BRIDGE_MAC, NODE_IP, NODE_IP6, hex},
    generate::{self, Case},
    kernel::{self, BENCH as VERDICT_OBJECT, ObservedVeth, Programs, SHIPPED as PRODUCTION_OBJECT},
    vm,
};
use proptest::{
    prelude::*,
    strategy::ValueTree as _,
    test_runner::{Config, FileFailurePersistence, TestRunner},
};

/// Regression seeds that proptest replays first.
const SEEDS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/proptest-regressions/kernel_verdict.txt"
);

/// `TC_ACT_UNSPEC`: the next program runs.
const PASSED_ON_TC: u32 = u32::MAX;
/// `TC_ACT_SHOT`: the frame is dropped.
const DROPPED_ON_TC: u32 = 2;
/// `XDP_DROP`.
const DROPPED_ON_XDP: u32 = 1;
/// `XDP_PASS`.
const PASSED_ON_XDP: u32 = 2;

const GATEWAY_VLAN: u16 = 5;
/// The policy is fixed at load time, so test cases pick from this list.
const POLICIES: [Option<Policy>; 5] = [
    None,
    Some(Policy {
        bridge_mac: BRIDGE_MAC.0,
        gateway_vlan: None,
        node_addresses: NodeAddresses::NONE,
    }),
    Some(Policy {
        bridge_mac: BRIDGE_MAC.0,
        gateway_vlan: Some(GATEWAY_VLAN),
        node_addresses: NodeAddresses::NONE,
    }),
    Some(Policy {
        bridge_mac: [0x02, 0x42, 0xac, 0x12, 0, 0x63],
        gateway_vlan: None,
        node_addresses: NodeAddresses::NONE,
    }),
    Some(Policy {
        bridge_mac: BRIDGE_MAC.0,
        gateway_vlan: None,
        node_addresses: NodeAddresses::new(NODE_IP, [NODE_IP6, Ipv6Addr::UNSPECIFIED]),
    }),
];

// Indexes into `POLICIES`.
const NO_POLICY: usize = 0;
const BASIC: usize = 1;
const WITH_VLAN: usize = 2;
const WITH_NODE_ADDRESSES: usize = 4;

/// Returns `true` and reports a skip if this machine cannot run the test.
fn skip_if_unsupported() -> bool {
    match kernel::unsupported_reason() {
        Some(reason) => {
            neighsteer_tests::skip::skip(reason);
            true
        }
        None => false,
    }
}

fn runner(cases: u32) -> TestRunner {
    let cases = vm::cases(cases);
    TestRunner::new(Config {
        cases,
        max_global_rejects: cases,
        failure_persistence: Some(Box::new(FileFailurePersistence::Direct(SEEDS))),
        ..Config::default()
    })
}

fn native_verdict(frame: &[u8], outer_tag: Option<OuterTag>, policy: Option<&Policy>) -> Verdict {
    classify(&Bytes { frame, outer_tag }, policy)
}

/// Loads the tc and XDP verdict programs once per policy.
fn verdict_programs() -> Vec<Programs> {
    POLICIES
        .iter()
        .map(|policy| {
            let mut programs = Programs::open(VERDICT_OBJECT, policy.as_ref(), None).unwrap();
            programs.load_tc("tc_verdict").unwrap();
            programs.load_xdp("xdp_verdict").unwrap();
            programs
        })
        .collect()
}

/// Returns the verdicts of the tc and XDP programs, in that order.
fn kernel_verdicts(programs: &Programs, frame: &[u8]) -> [Option<Verdict>; 2] {
    [
        programs.run_tc("tc_verdict", frame).unwrap().verdict(),
        programs.run_xdp("xdp_verdict", frame).unwrap().verdict(),
    ]
}

#[test]
fn tc_and_xdp_match_native_on_generated_frames() {
    if skip_if_unsupported() {
        return;
    }
    let programs = verdict_programs();
    let frames = generate::frame().prop_filter("TEST_RUN rejects this frame", |frame| {
        kernel::can_run(frame)
    });
    runner(12_000)
        .run(&(frames, 0..POLICIES.len()), |(frame, policy_index)| {
            let expected = Some(native_verdict(
                &frame,
                None,
                POLICIES[policy_index].as_ref(),
            ));
            let [tc, xdp] = kernel_verdicts(&programs[policy_index], &frame);
            prop_assert_eq!(tc, expected, "tc (left) differs for {}", hex(&frame));
            prop_assert_eq!(xdp, expected, "XDP (left) differs for {}", hex(&frame));
            Ok(())
        })
        .unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn tc_and_xdp_match_corpus() {
    if skip_if_unsupported() {
        return;
    }
    let programs = verdict_programs();
    for entry in corpus::load().unwrap() {
        // TEST_RUN cannot pass a stripped VLAN tag, so put the tag back. The verdict is the same.
        let frame = entry.case.on_the_wire();
        if !kernel::can_run(&frame) {
            continue;
        }
        let policy_index = POLICIES
            .iter()
            .position(|policy| *policy == Some(entry.case.policy))
            .unwrap_or_else(|| panic!("{} has a policy that is not loaded", entry.name));
        let expected = Some(entry.verdict);
        assert_eq!(
            kernel_verdicts(&programs[policy_index], &frame),
            [expected; 2],
            "{}",
            entry.name
        );
    }
}

/// Returns whether the kernel passes a frame to tc. To strip the outer tag, the kernel needs the
/// inner EtherType and two more bytes. It drops shorter frames.
fn reaches_tc(frame: &[u8]) -> bool {
    match frame.get(12..14) {
        Some([0x81, 0x00] | [0x88, 0xa8]) => frame.len() >= 20,
        Some(_) => true,
        None => false,
    }
}

#[test]
fn verdict_matches_native_when_kernel_strips_vlan_tag() {
    if skip_if_unsupported() {
        return;
    }
    let policy = POLICIES[WITH_VLAN].unwrap();
    let veth = ObservedVeth::new(&policy).unwrap();
    let mut tagged_frames: u32 = 0;
    let mut check = |name: &str, case: &Case| {
        let frame = case.on_the_wire();
        if !reaches_tc(&frame) {
            return;
        }
        let expected = native_verdict(&case.frame, case.outer_tag, Some(&policy));
        let (verdict, length) = veth
            .verdict(&frame)
            .unwrap_or_else(|error| panic!("{error:#}: {name} {case:?}"));
        assert_eq!(
            verdict, expected,
            "the kernel (left) differs for {name} {case:?}"
        );
        assert_eq!(length as usize, frame.len(), "{name} {case:?}");
        if case.outer_tag.is_some() {
            tagged_frames += 1;
        }
    };

    for entry in corpus::load().unwrap() {
        check(&entry.name, &entry.case);
    }
    let mut runner = TestRunner::default();
    let cases = generate::case();
    for _ in 0..vm::cases(4_000) {
        check("generated", &cases.new_tree(&mut runner).unwrap().current());
    }
    assert!(
        tagged_frames > vm::cases(500),
        "only {tagged_frames} frames had a VLAN tag"
    );
}

#[test]
fn shipped_programs_count_and_pass_frames() {
    if skip_if_unsupported() {
        return;
    }
    let policy = POLICIES[BASIC];
    let mut programs = Programs::open(PRODUCTION_OBJECT, policy.as_ref(), None).unwrap();
    programs.load_tc("tc_ingress").unwrap();
    programs.load_xdp("xdp_ingress").unwrap();

    // Maps (kind, decision) to (packets, bytes).
    let mut expected: BTreeMap<(u8, u8), (u64, u64)> = BTreeMap::new();
    for entry in corpus::load().unwrap() {
        let frame = entry.case.on_the_wire();
        if !kernel::can_run(&frame) {
            continue;
        }
        let tc = programs.run_tc("tc_ingress", &frame).unwrap();
        assert_eq!(tc.returned, PASSED_ON_TC, "{}", entry.name);
        assert_eq!(tc.mark, 0, "{}", entry.name);
        let xdp = programs.run_xdp("xdp_ingress", &frame).unwrap();
        assert_eq!(xdp.returned, PASSED_ON_XDP, "{}", entry.name);
        let verdict = native_verdict(&frame, None, policy.as_ref());
        if verdict.kind != Kind::NotNeighbour {
            let key = (verdict.kind as u8, verdict.decision as u8);
            let (packets, bytes) = expected.entry(key).or_default();
            // The frame is counted once by tc and once by XDP.
            *packets += 2;
            *bytes += 2 * frame.len() as u64;
        }
    }

    let counters = programs.counters().unwrap();
    let actual: BTreeMap<(u8, u8), (u64, u64)> = counters
        .iter()
        .map(|(key, value)| {
            let CounterKey {
                direction,
                reserved,
                ..
            } = *key;
            assert_eq!(direction, Direction::Ingress as u8, "{key:?}");
            assert_eq!(reserved, 0, "{key:?}");
            assert!(value.last_seen_ns > 0, "{key:?}");
            ((key.kind, key.decision), (value.packets, value.bytes))
        })
        .collect();
    assert_eq!(
        actual.len(),
        counters.len(),
        "duplicate counter keys for one interface"
    );
    assert_eq!(actual, expected);
}

#[test]
fn mark_encodes_tag_and_decision() {
    if skip_if_unsupported() {
        return;
    }
    const TAG: u32 = 0x5000;
    let policy = POLICIES[BASIC];
    let mut programs = Programs::open(PRODUCTION_OBJECT, policy.as_ref(), Some(TAG)).unwrap();
    programs.load_tc("tc_ingress").unwrap();
    for entry in corpus::load().unwrap() {
        let frame = entry.case.on_the_wire();
        if !kernel::can_run(&frame) {
            continue;
        }
        let verdict = native_verdict(&frame, None, policy.as_ref());
        let expected = match verdict.kind {
            Kind::NotNeighbour => 0,
            _ => TAG + verdict.decision as u32,
        };
        let tc = programs.run_tc("tc_ingress", &frame).unwrap();
        assert_eq!(tc.mark, expected, "{}", entry.name);
    }
}

#[test]
fn unconfigured_object_counts_frames_as_undecided() {
    if skip_if_unsupported() {
        return;
    }
    let mut programs = Programs::open_unconfigured(PRODUCTION_OBJECT).unwrap();
    programs.load_tc("tc_ingress").unwrap();
    let mut packets_by_kind: BTreeMap<u8, u64> = BTreeMap::new();
    for entry in corpus::load().unwrap() {
        let frame = entry.case.on_the_wire();
        if !kernel::can_run(&frame) {
            continue;
        }
        assert_eq!(programs.run_tc("tc_ingress", &frame).unwrap().mark, 0);
        let kind = native_verdict(&frame, None, None).kind;
        if kind != Kind::NotNeighbour {
            *packets_by_kind.entry(kind as u8).or_default() += 1;
        }
    }

    let counters = programs.counters().unwrap();
    let undecided = counters
        .iter()
        .all(|(key, _)| key.decision == Decision::Undecided as u8);
    assert!(undecided, "{counters:?}");

    let actual: BTreeMap<u8, u64> = counters
        .iter()
        .map(|(key, value)| (key.kind, value.packets))
        .collect();
    assert_eq!(actual, packets_by_kind);
}

#[test]
fn validation_drops_and_counters_match_native() {
    if skip_if_unsupported() {
        return;
    }
    let policy = POLICIES[WITH_NODE_ADDRESSES];
    for validate in Validate::ALL {
        let settings = Settings::new(Direction::Ingress, policy.as_ref(), None, validate);
        let mut programs = Programs::open_with(PRODUCTION_OBJECT, &settings).unwrap();
        programs.load_tc("tc_ingress").unwrap();
        programs.load_xdp("xdp_ingress").unwrap();
        let mut expected = CheckCounts::default();
        let mut check = |name: &str, frame: &[u8]| {
            if !kernel::can_run(frame) {
                return;
            }
            let verdict = native_verdict(frame, None, policy.as_ref());
            let is_dropped = validate == Validate::Drop && verdict.is_invalid();
            let (expected_tc, expected_xdp) = if is_dropped {
                (DROPPED_ON_TC, DROPPED_ON_XDP)
            } else {
                (PASSED_ON_TC, PASSED_ON_XDP)
            };
            let tc = programs.run_tc("tc_ingress", frame).unwrap().returned;
            let xdp = programs.run_xdp("xdp_ingress", frame).unwrap().returned;
            assert_eq!(tc, expected_tc, "{validate}: {name} {}", hex(frame));
            assert_eq!(xdp, expected_xdp, "{validate}: {name} {}", hex(frame));
            // Both programs update the same counters.
            for _program in 0..2 {
                if validate != Validate::Off {
                    expected.count(verdict.notes, is_dropped);
                }
            }
        };
        for entry in corpus::load().unwrap() {
            check(&entry.name, &entry.case.on_the_wire());
        }
        let mut runner = TestRunner::default();
        let frames = generate::frame();
        for _ in 0..vm::cases(3_000) {
            check(
                "generated",
                &frames.new_tree(&mut runner).unwrap().current(),
            );
        }
        assert_eq!(programs.checks().unwrap(), expected, "{validate}");
        assert_eq!(expected.dropped > 0, validate == Validate::Drop);
    }
}

#[test]
fn programs_stay_below_10_percent_of_verifier_limit() {
    if skip_if_unsupported() {
        return;
    }
    /// `BPF_COMPLEXITY_LIMIT_INSNS`.
    const LIMIT: u32 = 1_000_000;
    let validate = Validate::Drop;

    // Test without a policy and with the most complete one. Simpler policies let the verifier prune
    // dead branches.
    for policy in [POLICIES[NO_POLICY], POLICIES[WITH_NODE_ADDRESSES]] {
        let mark_tag = Some(1);
        let settings = Settings::new(Direction::Ingress, policy.as_ref(), mark_tag, validate);
        for (object, tc, xdp) in [
            (PRODUCTION_OBJECT, "tc_ingress", "xdp_ingress"),
            (VERDICT_OBJECT, "tc_verdict", "xdp_verdict"),
        ] {
            let mut programs = Programs::open_with(object, &settings).unwrap();
            let infos = [
                programs.load_tc(tc).unwrap().info().unwrap(),
                programs.load_xdp(xdp).unwrap().info().unwrap(),
            ];
            for (name, info) in [tc, xdp].into_iter().zip(infos) {
                let verified = info.verified_instruction_count().unwrap();
                assert!(
                    verified < LIMIT / 10,
                    "{name} {validate} {policy:?}: the verifier processed {verified} instructions"
                );
            }
        }
    }
}
