//! Tests attaching, replacing and detaching the eBPF programs, including recovery from stale pins.

use std::fs;

use aya::programs::{SchedClassifier, TcAttachType};
use neighsteer_common::{
    policy::Policy,
    verdict::{Decision, Kind},
};
use neighsteer_datapath::{
    attach::AttachOptions,
    detach::detach,
    error::DatapathError,
    hook::{Hook, Mode},
    netlink::filter,
    pins::Pins,
    read::State,
};
use neighsteer_tests::{lab::wait_until, vm};
use nix::sched::{CloneFlags, unshare};

use crate::{errors::assert_nothing_attached, veth::*};

#[test]
fn attach_mounts_bpffs_creates_pins_and_counts_frames() {
    let Some(pair) = VethPair::new() else { return };
    assert!(!pair.bpffs().exists());
    let attached = pair.attach(Hook::Tc);
    assert!(!attached.replaced && !attached.counters_kept);
    assert_eq!(attached.mode, tc_mode());

    let pins = Pins::new(&pair.bpffs(), UPLINK);
    assert_eq!(pins.directory(), pair.pins());
    for pin in pin_names(attached.mode) {
        assert!(pins.map(pin).exists(), "{pin}");
    }
    assert_eq!(entry_count(&pair.pins()), pin_names(attached.mode).len());

    send(&arp_reply(BRIDGE_MAC));
    send(&arp_reply(BROADCAST));
    pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
    pair.wait_for_packets(Kind::ArpReply, Decision::Flood, 1);
    let counters = pair.counters();
    assert_eq!(counters.len(), 2);

    for counter in counters {
        assert_eq!(counter.interface_index, attached.interface_index);
        // One ARP frame is 42 bytes long.
        assert_eq!(counter.bytes, 42);
        let age = neighsteer_datapath::read::now_ns() - counter.last_seen_ns;
        assert!(age < 60_000_000_000, "{age} ns");
    }

    let attachments = neighsteer_datapath::read::attachments(&pair.bpffs()).unwrap();
    assert_eq!(attachments.len(), 1);
    assert_eq!(attachments[0].interface, UPLINK);
    assert_eq!(attachments[0].state, State::Attached);
    assert_eq!(attachments[0].mode, Some(attached.mode));
    assert_eq!(attachments[0].program_id, Some(attached.program_id));
}

#[test]
fn detach_removes_all_programs_and_pins() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        for clsact in [false, true] {
            let mut options = pair.options(hook);
            options.clsact = clsact;
            neighsteer_datapath::attach::attach(&options).unwrap();
            assert!(pair.detach());
            assert!(pair.is_clean(), "{hook}");
            let programs = run("bpftool", &["net", "show", "dev", UPLINK]);
            for program in ["tc_ingress", "xdp_ingress"] {
                assert!(!programs.contains(program), "{hook}: {programs}");
            }
            assert!(!run("ip", &["-d", "link", "show", UPLINK]).contains("xdp"));
            assert!(!run("tc", &["filter", "show", "dev", UPLINK, "ingress"]).contains("bpf"));
            assert!(!pair.detach(), "a second detach must find nothing");
        }
    }
}

#[test]
fn reattach_replaces_program_and_keeps_counters() {
    let Some(pair) = VethPair::new() else { return };
    for (AttachMethod { hook, clsact }, mode) in [
        (TC, tc_mode()),
        (CLSACT, Mode::Clsact),
        (XDP, Mode::XdpNative),
    ] {
        let mut options = pair.options(hook);
        options.clsact = clsact;
        let first = neighsteer_datapath::attach::attach(&options).unwrap();
        assert_eq!(first.mode, mode);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);

        options.policy = Some(Policy {
            bridge_mac: SENDER_MAC,
            ..POLICY
        });
        let second = neighsteer_datapath::attach::attach(&options).unwrap();
        assert!(second.replaced && second.counters_kept);
        assert_eq!(second.mode, mode);
        assert_ne!(second.program_id, first.program_id);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::Normal, 1);
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        assert_eq!(pair.all_packets(), 2, "{mode} must count each frame once");
        assert_eq!(entry_count(&pair.pins()), pin_names(mode).len());
        pair.detach();
    }
}

#[test]
fn frames_are_counted_exactly_once_during_replacement() {
    let Some(pair) = VethPair::new() else { return };
    for AttachMethod { hook, clsact } in ATTACH_METHODS {
        let mut options = pair.options(hook);
        options.clsact = clsact;
        neighsteer_datapath::attach::attach(&options).unwrap();
        let sent = send_during(&arp_reply(BRIDGE_MAC), || {
            for _ in 0..vm::cases(5).max(2) {
                assert!(
                    neighsteer_datapath::attach::attach(&options)
                        .unwrap()
                        .replaced
                );
            }
        });
        assert!(sent > 0);
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, sent);
        pair.detach();
    }
}

#[test]
fn changing_the_hook_leaves_one_program() {
    let Some(pair) = VethPair::new() else { return };
    let steps = [
        (TC, tc_mode()),
        (XDP, Mode::XdpNative),
        (CLSACT, Mode::Clsact),
        (XDP, Mode::XdpNative),
        (TC, tc_mode()),
        (CLSACT, Mode::Clsact),
        (TC, tc_mode()),
    ];
    for (sent, (AttachMethod { hook, clsact }, mode)) in (1..).zip(steps) {
        let mut options = pair.options(hook);
        options.clsact = clsact;
        assert_eq!(
            neighsteer_datapath::attach::attach(&options).unwrap().mode,
            mode
        );
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, sent);
    }
    assert_eq!(pair.all_packets(), 7);
}

#[test]
fn stale_pins_from_deleted_interface_are_replaced() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        let first = pair.attach(hook);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        ip(&["link", "del", UPLINK]);
        assert_eq!(
            neighsteer_datapath::read::attachments(&pair.bpffs()).unwrap()[0].state,
            State::Stale
        );
        pair.create_interfaces();
        let second = pair.attach(hook);
        assert!(!second.replaced);
        assert_ne!(second.interface_index, first.interface_index);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 2);
        assert_eq!(
            pair.counters().len(),
            2,
            "each interface index must have its own counter"
        );
        pair.detach();
    }
}

#[test]
fn attach_after_rename_replaces_existing_program() {
    const RENAMED: &str = "renamed";
    let rename = |from: &str, to: &str| {
        ip(&["link", "set", from, "down"]);
        ip(&["link", "set", from, "name", to]);
        bring_up(to);
    };
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        // Leave stale pins from a deleted interface under the new name.
        let options = AttachOptions {
            interface: RENAMED.to_owned(),
            ..pair.options(hook)
        };
        ip(&[
            "link", "add", RENAMED, "type", "veth", "peer", "name", "other",
        ]);
        neighsteer_datapath::attach::attach(&options).unwrap();
        ip(&["link", "del", RENAMED]);

        pair.attach(hook);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        rename(UPLINK, RENAMED);
        let attached = neighsteer_datapath::attach::attach(&options).unwrap();
        assert!(attached.replaced);
        send(&arp_reply(BRIDGE_MAC));
        let check_count = || {
            let counters = neighsteer_datapath::read::counters(RENAMED, &pair.bpffs()).unwrap();
            let packets: u64 = counters.iter().map(|counter| counter.packets).sum();
            // A clsact filter has no BPF link, so its old counters cannot be found after the
            // rename.
            let expected = if attached.mode == Mode::Clsact { 1 } else { 2 };
            if packets == expected {
                Ok(())
            } else {
                Err(packets.to_string())
            }
        };
        wait_until(TIMEOUT, "each frame to be counted once", check_count).unwrap();
        assert!(detach(RENAMED, &pair.bpffs()).unwrap());
        pair.detach();
        assert!(pair.is_clean());
        rename(RENAMED, UPLINK);
        assert_nothing_attached();
    }
}

#[test]
fn attach_does_not_steal_link_from_other_namespace() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Xdp);
    // Create interfaces with the same names and indexes in a new namespace.
    let _old_namespace = fs::File::open("/proc/thread-self/ns/net").unwrap();
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    pair.create_interfaces();
    for hook in [Hook::Tc, Hook::Xdp] {
        let error = neighsteer_datapath::attach::attach(&pair.options(hook)).unwrap_err();
        assert!(
            matches!(error, DatapathError::AttachedElsewhere { .. }),
            "{error}"
        );
    }
    let mode = Mode::XdpNative;
    assert_eq!(entry_count(&pair.pins()), pin_names(mode).len());
    assert!(pair.detach());
}

#[test]
fn attach_recovers_pins_after_crash() {
    let Some(pair) = VethPair::new() else { return };
    // Simulate the pins left by a process that was killed partway through attaching.
    let pins = pair.pins();
    for hook in [Hook::Tc, Hook::Xdp] {
        let attached = pair.attach(hook);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        let _ = fs::remove_file(pins.join("link"));
        // The kernel frees a link some time after its pin is removed. After a real crash, the
        // link is long gone.
        wait_until(TIMEOUT, "the link to be freed", || {
            let tcx = SchedClassifier::query_tcx(UPLINK, TcAttachType::Ingress);
            let has_xdp = run("ip", &["link", "show", UPLINK]).contains("xdp");
            let is_attached = has_xdp || tcx.is_ok_and(|(_, programs)| !programs.is_empty());
            if is_attached {
                Err("still attached")
            } else {
                Ok(())
            }
        })
        .unwrap();
        fs::rename(pins.join("program"), pins.join("program-next")).unwrap();
        assert!(pair.attach(hook).counters_kept);
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 2);
        assert_eq!(entry_count(&pins), pin_names(attached.mode).len());
        pair.detach();
    }

    // A clsact filter stays attached even if all pins are removed.
    let mut options = pair.options(Hook::Tc);
    options.clsact = true;
    neighsteer_datapath::attach::attach(&options).unwrap();
    fs::remove_dir_all(&pins).unwrap();
    let attached = neighsteer_datapath::attach::attach(&options).unwrap();
    assert!(attached.replaced && !attached.counters_kept);
    send(&arp_reply(BRIDGE_MAC));
    pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
}

#[test]
fn hardware_offload_requires_existing_ingress_qdisc() {
    let Some(pair) = VethPair::new() else { return };
    let mut options = pair.options(Hook::Tc);
    options.clsact = true;
    let no_bond_members = [];
    let attach = |is_offloaded| {
        neighsteer_datapath::attach::attach_member(&options, &no_bond_members, is_offloaded)
    };
    let qdisc = |verb, kind| run("tc", &["qdisc", verb, "dev", UPLINK, kind]);
    let attach_without_offload = || attach(false);
    let attach_with_offload = || attach(true);
    attach_without_offload().unwrap();
    assert!(filter::is_in_clsact(UPLINK));

    // Apply the fix that `doctor` suggests.
    qdisc("del", "clsact");
    let error = format_error_chain(&attach_with_offload().unwrap_err());
    assert!(error.contains("hw-offload is on"), "{error}");
    qdisc("add", "ingress");
    attach_with_offload().unwrap();
    assert!(!filter::is_in_clsact(UPLINK));
    send(&arp_reply(BRIDGE_MAC));
    pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
}

#[test]
fn no_filter_is_added_to_a_shared_block() {
    let Some(pair) = VethPair::new() else { return };
    let mut options = pair.options(Hook::Tc);
    options.clsact = true;
    assert!(!filter::has_shared_block(UPLINK));
    run(
        "tc",
        &[
            "qdisc",
            "add",
            "dev",
            UPLINK,
            "ingress_block",
            "7",
            "ingress",
        ],
    );
    let is_offloaded = true;
    let error =
        neighsteer_datapath::attach::attach_member(&options, &[], is_offloaded).unwrap_err();
    assert!(error.is_shared_block(), "{error}");
}
