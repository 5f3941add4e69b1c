//! An uplink that loses its carrier.

use super::*;

const UP: bool = true;
const DOWN: bool = false;
const EFFECTS: [&str; 2] = ["no-answer: ", "silent-host: "];
const NONE: [&str; 0] = [];

struct Uplink {
    group: BridgeGroup,
    carrier: Carrier,
    now: Millis,
    /// Whether ARP frames come in.
    receives: bool,
    /// Whether a neighbour of each family seems to be gone.
    has_effects: bool,
    sees_requests: bool,
}

impl Uplink {
    fn new(members: &[&str]) -> Self {
        let mut uplink = Self {
            group: Node::behind_patch_port(members, &[])
                .topology()
                .groups
                .remove(0),
            carrier: Carrier::default(),
            now: Millis(1_000_000),
            receives: false,
            has_effects: true,
            sees_requests: true,
        };
        assert_eq!(uplink.read(&vec![(UP, 7); members.len()]), EFFECTS);
        uplink
    }

    /// The findings of the next reading, which has each member's carrier and losses.
    fn read(&mut self, members: &[(bool, u32)]) -> Vec<String> {
        self.now = self.now.after(PERIOD);
        let states = members.iter().map(|&(has_carrier, losses)| LinkState {
            has_carrier,
            losses,
        });
        let links = self
            .group
            .uplink_interfaces()
            .cloned()
            .zip(states)
            .collect();
        let last_frame = if self.receives { Some(self.now) } else { None };
        self.carrier.read(links, last_frame, self.now);

        let effects = [
            (Cause::NoAnswer, "172.18.0.9"),
            (Cause::SilentHost, "fd00:18::1"),
        ];
        let effects = effects.map(|(cause, subject)| Diagnosis {
            cause,
            bridge: Some(Arc::clone(&self.group.bridge)),
            subject: subject.into(),
            ..Diagnosis::default()
        });
        let mut findings = Vec::new();
        if self.has_effects {
            findings.extend(effects.map(Finding::from));
        }
        self.carrier
            .explain(&self.group, &mut findings, self.sees_requests, self.now);
        let line = |finding: &Finding| format!("{}: {}", finding.cause(), finding.diagnosis.what);
        findings.iter().map(line).collect()
    }
}

#[test]
fn no_carrier_is_one_incident_and_neighbours_count_again_once_frames_come_in() {
    let mut uplink = Uplink::new(&["eth0"]);
    assert_eq!(uplink.read(&[(DOWN, 8)]), NONE);
    for _ in 0..30 {
        let found = uplink.read(&[(DOWN, 8)]);
        assert_eq!(
            found,
            ["no-carrier: the uplink patch-ex-to-phy (eth0) has lost its carrier"]
        );
    }
    uplink.receives = true;
    assert_eq!(uplink.read(&[(UP, 8)]), EFFECTS);
}

#[test]
fn buffered_packets_are_no_evidence_until_ovn_has_dropped_them() {
    let mut uplink = Uplink::new(&["eth0"]);
    uplink.read(&[(DOWN, 8)]);
    uplink.receives = true;
    uplink.sees_requests = false;
    for _ in 0..6 {
        assert_eq!(uplink.read(&[(UP, 8)]), NONE);
    }
    assert_eq!(uplink.read(&[(UP, 8)]), EFFECTS);
}

#[test]
fn a_bond_has_a_carrier_while_one_member_does_however_the_other_flaps() {
    let mut uplink = Uplink::new(&["eth0", "eth1"]);
    for losses in [8, 14, 20] {
        assert_eq!(uplink.read(&[(DOWN, losses), (UP, 7)]), EFFECTS);
    }
    uplink.read(&[(DOWN, 20), (DOWN, 8)]);
    assert_eq!(
        uplink.read(&[(DOWN, 20), (DOWN, 8)]),
        ["no-carrier: the uplink patch-ex-to-phy (eth0, eth1) has lost its carrier"]
    );
}

#[test]
fn a_link_that_flaps_between_the_readings_is_found_and_a_single_loss_is_not() {
    let mut uplink = Uplink::new(&["eth0"]);
    uplink.receives = true;
    uplink.has_effects = false;
    assert_eq!(uplink.read(&[(UP, 8)]), NONE);
    uplink.has_effects = true;
    assert_eq!(
        uplink.read(&[(UP, 14)]),
        ["no-carrier: the uplink patch-ex-to-phy (eth0) has lost its carrier 7 times in 10 s"]
    );
}

#[test]
fn a_port_that_spanning_tree_blocks_for_30_s_is_the_same_incident() {
    let mut uplink = Uplink::new(&["eth0"]);
    uplink.read(&[(DOWN, 8)]);
    for _ in 0..18 {
        let [found] = uplink.read(&[(UP, 8)]).try_into().unwrap();
        assert!(found.ends_with("has a carrier again, but no answer has come in since"));
    }
    assert_eq!(uplink.read(&[(UP, 8)]), EFFECTS);
}

#[test]
fn bfd_that_is_down_is_an_effect_until_it_has_had_time_for_a_handshake() {
    let mut uplink = Uplink::new(&["eth0"]);
    let diagnosis = Diagnosis {
        bridge: Some(Arc::clone(&uplink.group.bridge)),
        cause: Cause::BfdDown,
        ..Diagnosis::default()
    };
    let bfd_down = Finding::from(diagnosis);
    let shown = [DOWN, DOWN, UP, UP, UP, UP, UP].map(|has_carrier| {
        uplink.receives = has_carrier;
        uplink.read(&[(has_carrier, 8)]);
        let mut findings = vec![bfd_down.clone()];
        uplink
            .carrier
            .explain(&uplink.group, &mut findings, true, uplink.now);
        findings.contains(&bfd_down)
    });
    assert_eq!(shown, [false, false, false, false, false, false, true]);
}
