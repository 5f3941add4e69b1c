//! What another ABI version of neighsteer attached.

use std::{fs, path::PathBuf};

use aya::maps::{HashMap, MapData};
use neighsteer::datapath::{self, AttachOptions, Hook, Mode, pins};
use neighsteer_common::{Decision, Kind};
use neighsteer_tests::lab::wait_until;

use crate::{errors::nothing_is_attached, veth::*};

/// How programs are attached.
const WAYS: [(Hook, bool); 3] = [(Hook::Tc, false), (Hook::Tc, true), (Hook::Xdp, false)];

/// Makes what is attached another version's. Versions 1 and 2 had the same counters, and no checks; before
/// version 5 there were neither neighbours nor events.
fn hand_to(pair: &VethPair, version: &str) -> PathBuf {
    let other = pair.bpffs().join("neighsteer").join(version);
    fs::rename(pair.version(), &other).unwrap();
    let pins = other.join("uplink%2e5");
    if ["v1", "v2"].contains(&version) {
        fs::remove_file(pins.join("checks")).unwrap();
    }
    if ["v1", "v2", "v3", "v4"].contains(&version) {
        for map in [
            "neighbours",
            "requests",
            "attempts",
            "expected",
            "answered",
            "silent",
            "events",
        ] {
            fs::remove_file(pins.join(map)).unwrap();
        }
    }
    pins
}

#[test]
fn while_another_versions_program_is_replaced_each_frame_counts_once() {
    let Some(pair) = VethPair::new() else { return };
    for (hook, clsact) in WAYS {
        let mut options = pair.options(hook);
        options.clsact = clsact;
        datapath::attach(&options).unwrap();
        let sent = sent_while(&arp_reply(BRIDGE_MAC), || {
            for version in ["v1", "v2", "v3", "v4", "v6"] {
                let other = hand_to(&pair, version);
                let attached = datapath::attach(&options).unwrap();
                assert!(attached.replaced && attached.counters_kept, "{version}");
                assert!(!other.exists(), "{version}");
            }
        });
        assert!(sent > 0);
        pair.expect(Kind::ArpReply, Decision::SteerArp, sent);
        pair.detach();
        assert!(pair.is_clean());
    }
}

#[test]
fn another_hook_than_that_of_the_other_version_leaves_one_program() {
    let Some(pair) = VethPair::new() else { return };
    let ways = WAYS.into_iter().chain(WAYS.into_iter().rev());
    pair.attach(Hook::Xdp);
    for (sent, (hook, clsact)) in (1..).zip(ways) {
        hand_to(&pair, "v2");
        let mut options = pair.options(hook);
        options.clsact = clsact;
        assert!(datapath::attach(&options).unwrap().replaced);
        send(&arp_reply(BRIDGE_MAC));
        pair.expect(Kind::ArpReply, Decision::SteerArp, sent);
    }
    assert_eq!(pair.all_packets(), 6);
}

#[test]
fn counters_of_another_shape_restart_from_zero_and_a_program_is_always_attached() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        pair.attach(hook);
        let other = hand_to(&pair, "v7").join("counters");
        fs::remove_file(&other).unwrap();
        let counters = HashMap::<MapData, u32, u64>::create(64, 0).unwrap();
        counters.pin(&other).unwrap();
        let attached = pair.attach(hook);
        assert!(attached.replaced && !attached.counters_kept);
        send(&arp_reply(BRIDGE_MAC));
        pair.expect(Kind::ArpReply, Decision::SteerArp, 1);
        assert_eq!(entries(&pair.pins()), pin_names(attached.mode).len());
        pair.detach();
        assert!(pair.is_clean());
    }
}

#[test]
fn a_program_that_cannot_be_loaded_leaves_another_versions_as_it_is() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let other = hand_to(&pair, "v2");
    let before = entries(&other);
    let options = pair.options(Hook::Tc);
    datapath::attach::attach_object(&options, b"no object").unwrap_err();
    assert_eq!(entries(&other), before);
    assert!(!pair.pins().exists());
    let attached = pair.attach(Hook::Tc);
    assert!(attached.replaced && attached.counters_kept);
}

#[test]
fn an_attachment_of_another_version_is_taken_over_under_a_former_name() {
    const RENAMED: &str = "renamed";
    let Some(pair) = VethPair::new() else { return };
    let bpffs = pair.bpffs();
    for hook in [Hook::Tc, Hook::Xdp] {
        if hook == Hook::Tc && tc_mode() == Mode::Clsact {
            continue;
        }
        pair.attach(hook);
        send(&arp_reply(BRIDGE_MAC));
        pair.expect(Kind::ArpReply, Decision::SteerArp, 1);
        hand_to(&pair, "v2");
        ip(&["link", "set", UPLINK, "down"]);
        ip(&["link", "set", UPLINK, "name", RENAMED]);
        ip(&["link", "set", RENAMED, "up"]);
        let all = pins::interfaces_of_every_version(&bpffs).unwrap();
        assert_eq!(all.into_iter().collect::<Vec<_>>(), [RENAMED]);
        assert!(pins::other_version(&bpffs, RENAMED).unwrap().is_some());
        let attached = datapath::attach(&AttachOptions {
            interface: RENAMED.to_owned(),
            ..pair.options(hook)
        });
        assert!(attached.unwrap().replaced);
        assert!(pins::other_version(&bpffs, RENAMED).unwrap().is_none());
        send(&arp_reply(BRIDGE_MAC));
        let counted = || {
            let counters = datapath::counters(RENAMED, &bpffs).unwrap();
            match counters.iter().map(|counter| counter.packets).sum() {
                2_u64 => Ok(()),
                packets => Err(packets.to_string()),
            }
        };
        wait_until(DEADLINE, "two frames", counted).unwrap();

        assert!(datapath::detach(RENAMED, &bpffs).unwrap());
        assert!(pair.is_clean());
        ip(&["link", "set", RENAMED, "down"]);
        ip(&["link", "set", RENAMED, "name", UPLINK]);
        ip(&["link", "set", UPLINK, "up"]);
        nothing_is_attached();
    }
}

#[test]
fn what_cannot_be_removed_of_another_version_keeps_nothing_attached() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        for version in ["v2", "v6"] {
            let directory = pair
                .bpffs()
                .join(format!("neighsteer/{version}/uplink%2e5/of-that-version"));
            pair.attach(hook);
            fs::create_dir_all(&directory).unwrap();
            let error = datapath::detach(UPLINK, &pair.bpffs()).unwrap_err();
            assert!(error.to_string().contains("of-that-version"), "{error}");
            assert!(!pair.pins().exists());
            nothing_is_attached();
            fs::remove_dir(directory).unwrap();
        }
    }
}
