//! Compares the native classifier with an oracle that is based on etherparse.

use std::collections::BTreeSet;

use neighsteer_common::{
    classify::classify,
    frame::Bytes,
    node_addresses::NodeAddresses,
    policy::Policy,
    verdict::{Decision, Kind, Notes, Verdict},
};
use neighsteer_tests::{
    corpus,
    generate::{self, Case},
    oracle::{self, Datapath},
};
use proptest::{
    prelude::*,
    test_runner::{Config, FileFailurePersistence, TestRunner},
};

/// Regression seeds that proptest replays first.
const SEEDS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/proptest-regressions/classifier.txt"
);

fn runner(cases: u32) -> TestRunner {
    TestRunner::new(Config {
        cases,
        failure_persistence: Some(Box::new(FileFailurePersistence::Direct(SEEDS))),
        ..Config::default()
    })
}

fn native_verdict(case: &Case) -> Verdict {
    verdict_with_policy(case, Some(&case.policy))
}

fn verdict_with_policy(case: &Case, policy: Option<&Policy>) -> Verdict {
    let frame = Bytes {
        frame: &case.frame,
        outer_tag: case.outer_tag,
    };
    classify(&frame, policy)
}

#[test]
fn classifier_matches_oracle_on_generated_frames() {
    runner(20_000)
        .run(&generate::case(), |case| {
            let expected = oracle::verdict(&case.frame, case.outer_tag, Some(&case.policy));
            prop_assert_eq!(
                native_verdict(&case),
                expected,
                "left: classifier, right: oracle"
            );
            Ok(())
        })
        .unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn missing_policy_only_affects_decision() {
    runner(2_000)
        .run(&generate::case(), |mut case| {
            // The node's addresses are part of the policy, so they are unavailable without one.
            case.policy.node_addresses = NodeAddresses::NONE;
            let expected = Verdict {
                decision: Decision::Undecided,
                ..native_verdict(&case)
            };
            prop_assert_eq!(verdict_with_policy(&case, None), expected);
            Ok(())
        })
        .unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn stripped_and_inline_vlan_tags_are_equivalent() {
    runner(5_000)
        .run(&generate::case(), |case| {
            let inline_tag = Case {
                frame: case.on_the_wire(),
                outer_tag: None,
                policy: case.policy,
            };
            // A VLAN tag can only be stripped if an EtherType follows it.
            if case.frame.len() >= 14 {
                prop_assert_eq!(native_verdict(&case), native_verdict(&inline_tag));
            }
            Ok(())
        })
        .unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn classifier_matches_corpus() {
    for entry in corpus::load().unwrap() {
        assert_eq!(
            native_verdict(&entry.case),
            entry.verdict,
            "left: classifier, right: corpus file {}: {}",
            entry.name,
            entry.description
        );
    }
}

#[test]
fn oracle_matches_corpus() {
    for entry in corpus::load().unwrap() {
        let case = &entry.case;
        let expected = oracle::verdict(&case.frame, case.outer_tag, Some(&case.policy));
        assert_eq!(expected, entry.verdict, "{}", entry.name);
        let userspace = oracle::decision(
            &case.frame,
            case.outer_tag,
            &case.policy,
            Datapath::Userspace,
        );
        let corpus_decision = entry
            .userspace
            .map_or(entry.verdict.decision, |(decision, _)| decision);
        assert_eq!(userspace, corpus_decision, "{} in userspace", entry.name);
    }
}

#[test]
fn corpus_covers_every_kind_decision_and_note() {
    let entries = corpus::load().unwrap();
    let kinds: BTreeSet<Kind> = entries.iter().map(|entry| entry.verdict.kind).collect();
    assert_eq!(kinds.len(), Kind::ALL.len(), "{kinds:?}");
    for decision in Decision::ALL {
        let found = entries
            .iter()
            .any(|entry| entry.verdict.decision == decision);
        assert_eq!(found, decision != Decision::Undecided, "{decision}");
    }
    for (note, name) in Notes::ALL {
        let found = entries
            .iter()
            .any(|entry| entry.verdict.notes.contains(note));
        assert!(found, "{name}");
    }
}
