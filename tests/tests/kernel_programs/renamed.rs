//! Checks that pins and counters stay with the right interface when interfaces are renamed or swap
//! names while the agent is not running.
//!
//! The tests create their own veth pairs and identify each by its order of creation.
//! They use the `VethPair` fixture only for its private namespaces and bpffs.

use std::{fs, path::Path, thread};

use neighsteer_datapath::{
    attach::{AttachOptions, Attached},
    detach::detach,
    hook::{Hook, Mode},
    packet::PacketSocket,
    read::State,
};
use neighsteer_tests::lab::wait_until;

use crate::veth::*;

/// The last name has a dot, which must be escaped in bpffs paths.
const NAMES: [&str; 3] = ["p0", "p1", "p.2"];

/// Returns the hooks that use BPF links. After a rename, the link identifies the program's
/// interface.
fn link_based_hooks() -> &'static [Hook] {
    match tc_mode() {
        Mode::Clsact => &[Hook::Xdp],
        _ => &[Hook::Tc, Hook::Xdp],
    }
}

/// Returns the name of the veth peer, which is never renamed.
fn peer_name(pair_index: usize) -> String {
    format!("outside{pair_index}")
}

fn create_pairs(names: &[&str]) {
    for (pair_index, name) in names.iter().enumerate() {
        let outside = peer_name(pair_index);
        ip(&[
            "link", "add", &outside, "type", "veth", "peer", "name", name,
        ]);
        for end in [name, outside.as_str()] {
            bring_up(end);
        }
    }
}

fn delete_pairs(names: &[&str]) {
    for pair_index in 0..names.len() {
        ip(&["link", "del", &peer_name(pair_index)]);
    }
}

fn rename(from: &str, to: &str) {
    ip(&["link", "set", from, "down"]);
    ip(&["link", "set", from, "name", to]);
    bring_up(to);
}

/// Renames each interface to the next name in the list, wrapping around at the end.
fn rotate_names(names: &[&str]) {
    let last = names.len() - 1;
    rename(names[last], "tmpx");
    for index in (0..last).rev() {
        rename(names[index], names[index + 1]);
    }
    rename("tmpx", names[0]);
}

fn options(bpffs: &Path, interface: &str, hook: Hook) -> AttachOptions {
    AttachOptions {
        interface: interface.to_owned(),
        direction: neighsteer_common::abi::Direction::Ingress,
        hook,
        policy: Some(POLICY),
        tag: None,
        validate: neighsteer_common::check::Validate::default(),
        bpffs: bpffs.to_owned(),
        clsact: false,
    }
}

fn attach(bpffs: &Path, interface: &str, hook: Hook) -> Attached {
    neighsteer_datapath::attach::attach(&options(bpffs, interface, hook))
        .unwrap_or_else(|error| panic!("{interface}: {}", format_error_chain(&error)))
}

/// Whether attaching replaced an existing program and kept its counters.
fn was_taken_over(attached: &Attached) -> bool {
    attached.replaced && attached.counters_kept
}

fn send_frame_on_pair(pair_index: usize) {
    send_frames(pair_index, 1);
}

fn send_frames(pair_index: usize, frame_count: usize) {
    let socket = PacketSocket::open(&peer_name(pair_index)).unwrap();
    for _ in 0..frame_count {
        socket.send(&arp_reply(BRIDGE_MAC)).unwrap();
    }
}

/// Waits until an interface has counted exactly `expected` frames.
fn wait_for_count(bpffs: &Path, interface: &str, expected: usize) {
    let probe = || {
        let counters = neighsteer_datapath::read::counters(interface, bpffs).unwrap();
        let packets: u64 = counters.iter().map(|counter| counter.packets).sum();
        if packets == expected as u64 {
            Ok(())
        } else {
            Err(packets.to_string())
        }
    };
    wait_until(
        TIMEOUT,
        format!("{interface} to count {expected} frames"),
        probe,
    )
    .unwrap_or_else(|error| panic!("{error}"));
}

fn assert_nothing_attached(names: &[&str]) {
    for name in names {
        let programs = run("bpftool", &["net", "show", "dev", name]);
        assert!(!programs.contains("ingress"), "{programs}");
    }
}

/// Attaches to each interface and sends it `index + 1` frames, so that all counters differ.
fn attach_and_count(bpffs: &Path, names: &[&str], hook: Hook) {
    for (pair_index, name) in names.iter().enumerate() {
        attach(bpffs, name, hook);
        let frame_count = pair_index + 1;
        send_frames(pair_index, frame_count);
        wait_for_count(bpffs, name, frame_count);
    }
}

#[test]
fn pins_and_counters_follow_cyclic_renames() {
    let Some(fixture) = VethPair::new() else {
        return;
    };
    let bpffs = fixture.bpffs();
    for hook in link_based_hooks() {
        for names in [&NAMES[..2], &NAMES] {
            create_pairs(names);
            attach_and_count(&bpffs, names, *hook);
            rotate_names(names);
            // Attach concurrently, as the agent does.
            thread::scope(|scope| {
                for name in names {
                    let bpffs = &bpffs;
                    scope.spawn(move || {
                        assert!(was_taken_over(&attach(bpffs, name, *hook)), "{name}")
                    });
                }
            });
            for pair_index in 0..names.len() {
                send_frame_on_pair(pair_index);
                let new_name = names[(pair_index + 1) % names.len()];
                let frames_before = pair_index + 1;
                wait_for_count(&bpffs, new_name, frames_before + 1);
            }
            assert_eq!(entry_count(&fixture.version_dir()), names.len());
            for name in names {
                assert!(detach(name, &bpffs).unwrap(), "{name}");
            }
            assert!(fixture.is_clean());
            assert_nothing_attached(names);
            delete_pairs(names);
        }
    }
}

#[test]
fn detach_works_directly_after_cyclic_renames() {
    let Some(fixture) = VethPair::new() else {
        return;
    };
    let bpffs = fixture.bpffs();
    for hook in link_based_hooks() {
        create_pairs(&NAMES);
        attach_and_count(&bpffs, &NAMES, *hook);
        rotate_names(&NAMES);
        let mut remaining = NAMES.len();
        for name in NAMES {
            assert!(detach(name, &bpffs).unwrap(), "{name}");
            assert_nothing_attached(&[name]);
            remaining -= 1;
            assert_eq!(entry_count(&fixture.version_dir()), remaining);
        }
        assert!(fixture.is_clean());
        delete_pairs(&NAMES);
    }
}

#[test]
fn rename_can_reuse_vacated_name() {
    let Some(fixture) = VethPair::new() else {
        return;
    };
    let bpffs = fixture.bpffs();
    for hook in link_based_hooks() {
        create_pairs(&NAMES[..2]);
        attach_and_count(&bpffs, &NAMES[..2], *hook);
        rename("p1", "pz");
        rename("p0", "p1");
        assert!(was_taken_over(&attach(&bpffs, "p1", *hook)));
        send_frame_on_pair(0);
        send_frame_on_pair(1);
        // Before the renames, these interfaces had counted one and two frames respectively.
        wait_for_count(&bpffs, "p1", 2);
        wait_for_count(&bpffs, "pz", 3);
        let attachments = neighsteer_datapath::read::attachments(&bpffs).unwrap();
        let states = attachments
            .iter()
            .map(|attachment| (attachment.interface.as_str(), attachment.state));
        let expected = [("p1", State::Attached), ("pz", State::Attached)];
        assert_eq!(states.collect::<Vec<_>>(), expected);
        for name in ["p1", "pz"] {
            assert!(detach(name, &bpffs).unwrap());
            assert_nothing_attached(&[name]);
        }
        assert!(fixture.is_clean());
        delete_pairs(&NAMES[..2]);
    }
}

#[test]
fn new_interface_with_reused_name_does_not_steal_pins() {
    let Some(fixture) = VethPair::new() else {
        return;
    };
    let bpffs = fixture.bpffs();
    for hook in link_based_hooks() {
        create_pairs(&["p0"]);
        attach_and_count(&bpffs, &["p0"], *hook);
        rename("p0", "pz");
        ip(&["link", "add", "p0", "type", "veth", "peer", "name", "other"]);
        assert!(
            !detach("p0", &bpffs).unwrap(),
            "the new p0 must have no program to detach"
        );
        let attachments = neighsteer_datapath::read::attachments(&bpffs).unwrap();
        assert_eq!(attachments[0].state, State::Stale);
        assert_eq!(attachments[0].renamed.as_deref(), Some("pz"));
        let interfaces =
            neighsteer_datapath::other_versions::interfaces_of_every_version(&bpffs).unwrap();
        assert_eq!(interfaces.into_iter().collect::<Vec<_>>(), ["pz"]);
        let attached = attach(&bpffs, "p0", *hook);
        assert!(!attached.replaced && !attached.counters_kept);
        wait_for_count(&bpffs, "p0", 0);
        send_frame_on_pair(0);
        wait_for_count(&bpffs, "pz", 2);
        for name in ["p0", "pz"] {
            assert!(detach(name, &bpffs).unwrap());
        }
        assert!(fixture.is_clean());
        ip(&["link", "del", "p0"]);
        delete_pairs(&["pz"]);
    }
}

#[test]
fn pins_moved_aside_are_recovered_after_crash() {
    let Some(fixture) = VethPair::new() else {
        return;
    };
    let bpffs = fixture.bpffs();
    // Swapping pin directories goes through a temporary name. Simulate a crash at that point.
    let move_to_temporary_name = |name: &str| {
        let aside = fixture.version_dir().join(format!("%aside-{name}"));
        fs::rename(fixture.version_dir().join(name), aside).unwrap();
    };
    for hook in link_based_hooks() {
        create_pairs(&NAMES[..2]);
        attach_and_count(&bpffs, &NAMES[..2], *hook);
        rotate_names(&NAMES[..2]);
        move_to_temporary_name("p0");
        for name in ["p0", "p1"] {
            assert!(was_taken_over(&attach(&bpffs, name, *hook)), "{name}");
        }
        // Pair 0, now p1, gets its second frame. Pair 1, now p0, has already counted two.
        send_frame_on_pair(0);
        wait_for_count(&bpffs, "p1", 2);
        wait_for_count(&bpffs, "p0", 2);
        assert_eq!(entry_count(&fixture.version_dir()), 2);

        // `cleanup` detaches every listed interface, so the list must include pins that were moved
        // aside.
        move_to_temporary_name("p0");
        let interfaces =
            neighsteer_datapath::other_versions::interfaces_of_every_version(&bpffs).unwrap();
        assert_eq!(interfaces.into_iter().collect::<Vec<_>>(), ["p0", "p1"]);
        assert!(detach("p0", &bpffs).unwrap());
        assert_nothing_attached(&["p0"]);
        move_to_temporary_name("p1");
        delete_pairs(&NAMES[..2]);
        let interfaces =
            neighsteer_datapath::other_versions::interfaces_of_every_version(&bpffs).unwrap();
        assert_eq!(interfaces.into_iter().collect::<Vec<_>>(), ["p1"]);
        assert!(detach("p1", &bpffs).unwrap());
        assert!(fixture.is_clean());
    }
}

#[test]
fn unremovable_pin_only_fails_its_own_interface() {
    let Some(fixture) = VethPair::new() else {
        return;
    };
    let bpffs = fixture.bpffs();
    create_pairs(&NAMES);
    for name in ["p0", "p1"] {
        attach(&bpffs, name, Hook::Xdp);
    }
    // Delete p1 and put a subdirectory among its stale pins, so that they cannot be removed.
    ip(&["link", "del", &peer_name(1)]);
    fs::create_dir(fixture.version_dir().join("p1/unmovable")).unwrap();
    rename("p0", "p1");
    let error = neighsteer_datapath::attach::attach(&options(&bpffs, "p1", Hook::Xdp)).unwrap_err();
    assert!(error.to_string().contains("p1/unmovable"), "{error}");
    attach(&bpffs, "p.2", Hook::Xdp);
    assert!(detach("p.2", &bpffs).unwrap());
    let error = detach("p1", &bpffs).unwrap_err();
    assert!(error.to_string().contains("p1/unmovable"), "{error}");
    assert_nothing_attached(&["p1"]);
    assert!(!fixture.version_dir().join("p0").exists());
    fs::remove_dir(fixture.version_dir().join("p1/unmovable")).unwrap();
    detach("p1", &bpffs).unwrap();
    assert!(fixture.is_clean());
}

#[test]
fn three_capabilities_are_enough_after_cyclic_renames() {
    // This branch runs in the child process, with only CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN.
    if let Some(bpffs) = inherited_bpffs() {
        for hook in link_based_hooks() {
            let names = NAMES.map(|name| format!("{name}-{hook}"));
            for name in &names {
                assert!(
                    was_taken_over(&attach(bpffs.as_ref(), name, *hook)),
                    "{name}"
                );
            }
        }
        return;
    }
    let Some(fixture) = VethPair::new() else {
        return;
    };
    let bpffs = fixture.bpffs();
    let names_by_hook: Vec<_> = link_based_hooks()
        .iter()
        .map(|hook| NAMES.map(|name| format!("{name}-{hook}")))
        .collect();
    let interfaces: Vec<&str> = names_by_hook.iter().flatten().map(String::as_str).collect();
    create_pairs(&interfaces);

    for (hook, names) in link_based_hooks().iter().zip(&names_by_hook) {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        for name in &names {
            attach(&bpffs, name, *hook);
        }
        rotate_names(&names);
    }

    rerun_with_deployed_capabilities(
        "renamed::three_capabilities_are_enough_after_cyclic_renames",
        &bpffs,
    );
    for name in &interfaces {
        assert!(detach(name, &bpffs).unwrap(), "{name}");
    }
    assert!(fixture.is_clean());
}
