//! Tests upgrades and downgrades, where a program with a different ABI version is already attached.

use std::{fs, path::PathBuf};

use aya::maps::{HashMap, MapData};
use neighsteer_common::verdict::{Decision, Kind};
use neighsteer_datapath::{
    attach::AttachOptions,
    detach::detach,
    hook::{Hook, Mode},
    pins, read,
};
use neighsteer_tests::lab::wait_until;

use crate::{errors::assert_nothing_attached, veth::*};

/// Disguises the current pins as another ABI version and returns their new directory.
///
/// Versions 1 and 2 use the same counters but lack the checks map. Versions before 5 also lack the
/// neighbour and event maps.
fn move_pins_to_version(pair: &VethPair, version: &str) -> PathBuf {
    let version_dir = pair.bpffs().join("neighsteer").join(version);
    let pins = pins::Pins::new(&pair.bpffs(), UPLINK);
    if ["v1", "v2"].contains(&version) {
        fs::remove_file(pins.map("checks")).unwrap();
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
            fs::remove_file(pins.map(map)).unwrap();
        }
    }
    fs::rename(pair.version_dir(), &version_dir).unwrap();
    // The dot in the interface name is escaped, because bpffs forbids it.
    version_dir.join("uplink%2e5")
}

#[test]
fn frames_are_counted_exactly_once_during_version_change() {
    let Some(pair) = VethPair::new() else { return };
    for AttachMethod { hook, clsact } in ATTACH_METHODS {
        let mut options = pair.options(hook);
        options.clsact = clsact;
        neighsteer_datapath::attach::attach(&options).unwrap();
        let sent = send_during(&arp_reply(BRIDGE_MAC), || {
            // The current version is 5, so these are four upgrades and one downgrade.
            for version in ["v1", "v2", "v3", "v4", "v6"] {
                let other_pins = move_pins_to_version(&pair, version);
                let attached = neighsteer_datapath::attach::attach(&options).unwrap();
                assert!(attached.replaced && attached.counters_kept, "{version}");
                assert!(!other_pins.exists(), "{version}");
            }
        });
        assert!(sent > 0);
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, sent);
        pair.detach();
        assert!(pair.is_clean());
    }
}

#[test]
fn upgrade_to_different_hook_leaves_one_program() {
    let Some(pair) = VethPair::new() else { return };
    let methods = ATTACH_METHODS
        .into_iter()
        .chain(ATTACH_METHODS.into_iter().rev());
    pair.attach(Hook::Xdp);
    for (sent, AttachMethod { hook, clsact }) in (1..).zip(methods) {
        move_pins_to_version(&pair, "v2");
        let mut options = pair.options(hook);
        options.clsact = clsact;
        assert!(
            neighsteer_datapath::attach::attach(&options)
                .unwrap()
                .replaced
        );
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, sent);
    }
    // Each of the three methods was used twice, with one frame each time.
    assert_eq!(pair.all_packets(), 6);
}

#[test]
fn attach_resets_incompatible_counters() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        pair.attach(hook);
        let counters_pin = move_pins_to_version(&pair, "v7").join("counters");
        fs::remove_file(&counters_pin).unwrap();
        let counters = HashMap::<MapData, u32, u64>::create(64, 0).unwrap();
        counters.pin(&counters_pin).unwrap();
        let attached = pair.attach(hook);
        assert!(attached.replaced && !attached.counters_kept);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        assert_eq!(entry_count(&pair.pins()), pin_names(attached.mode).len());
        pair.detach();
        assert!(pair.is_clean());
    }
}

#[test]
fn failed_load_leaves_old_version_intact() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let other_pins = move_pins_to_version(&pair, "v2");
    let before = entry_count(&other_pins);
    let options = pair.options(Hook::Tc);
    neighsteer_datapath::attach::attach_object(&options, b"no object").unwrap_err();
    assert_eq!(entry_count(&other_pins), before);
    assert!(!pair.pins().exists());
    let attached = pair.attach(Hook::Tc);
    assert!(attached.replaced && attached.counters_kept);
}

#[test]
fn upgrade_handles_renamed_interface() {
    const RENAMED: &str = "renamed";
    let Some(pair) = VethPair::new() else { return };
    let bpffs = pair.bpffs();
    for hook in [Hook::Tc, Hook::Xdp] {
        // A clsact filter has no BPF link that would identify the renamed interface.
        if hook == Hook::Tc && tc_mode() == Mode::Clsact {
            continue;
        }
        pair.attach(hook);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        move_pins_to_version(&pair, "v2");
        ip(&["link", "set", UPLINK, "down"]);
        ip(&["link", "set", UPLINK, "name", RENAMED]);
        bring_up(RENAMED);
        let interfaces =
            neighsteer_datapath::other_versions::interfaces_of_every_version(&bpffs).unwrap();
        assert_eq!(interfaces.into_iter().collect::<Vec<_>>(), [RENAMED]);
        assert!(
            neighsteer_datapath::other_versions::other_version(&bpffs, RENAMED)
                .unwrap()
                .is_some()
        );
        let attached = neighsteer_datapath::attach::attach(&AttachOptions {
            interface: RENAMED.to_owned(),
            ..pair.options(hook)
        });
        assert!(attached.unwrap().replaced);
        assert!(
            neighsteer_datapath::other_versions::other_version(&bpffs, RENAMED)
                .unwrap()
                .is_none()
        );
        send(&arp_reply(BRIDGE_MAC));
        let check_count = || {
            let counters = read::counters(RENAMED, &bpffs).unwrap();
            match counters.iter().map(|counter| counter.packets).sum() {
                2_u64 => Ok(()),
                packets => Err(packets.to_string()),
            }
        };
        wait_until(TIMEOUT, "both frames to be counted", check_count).unwrap();

        assert!(detach(RENAMED, &bpffs).unwrap());
        assert!(pair.is_clean());
        ip(&["link", "set", RENAMED, "down"]);
        ip(&["link", "set", RENAMED, "name", UPLINK]);
        bring_up(UPLINK);
        assert_nothing_attached();
    }
}

#[test]
fn detach_removes_program_despite_unremovable_pins() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        for version in ["v2", "v6"] {
            // A subdirectory cannot be unlinked like a pin.
            let directory = pair
                .bpffs()
                .join(format!("neighsteer/{version}/uplink%2e5/unremovable"));
            pair.attach(hook);
            fs::create_dir_all(&directory).unwrap();
            let error = detach(UPLINK, &pair.bpffs()).unwrap_err();
            assert!(error.to_string().contains("unremovable"), "{error}");
            assert!(!pair.pins().exists());
            assert_nothing_attached();
            fs::remove_dir(directory).unwrap();
        }
    }
}
