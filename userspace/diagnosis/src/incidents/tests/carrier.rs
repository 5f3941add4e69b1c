//! Tests that losing the uplink's carrier raises `no-carrier` and suppresses the resulting
//! per-neighbour findings.

use super::*;

// Values for `LinkState::has_carrier`.
const UP: bool = true;
const DOWN: bool = false;
/// What `Uplink::read` returns if the simulated symptoms, which have no text, are not suppressed.
const SYMPTOMS: [&str; 2] = ["no-answer: ", "silent-host: "];
const NO_FINDINGS: [&str; 0] = [];

/// The kernel's carrier loss counter when a test starts. These earlier losses must be ignored.
const INITIAL_LOSSES: u32 = 7;

const fn up_after_losses(losses: u32) -> LinkState {
    LinkState {
        has_carrier: true,
        losses: INITIAL_LOSSES + losses,
    }
}

const fn down_after_losses(losses: u32) -> LinkState {
    LinkState {
        has_carrier: false,
        ..up_after_losses(losses)
    }
}

struct Uplink {
    group: BridgeGroup,
    carrier: Carrier,
    now: Millis,
    /// Whether ARP frames are arriving.
    is_receiving: bool,
    /// Whether to simulate an unreachable neighbour in each address family.
    has_symptoms: bool,
    /// Whether an eBPF program counts outgoing requests.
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
            is_receiving: false,
            has_symptoms: true,
            sees_requests: true,
        };
        assert_eq!(
            uplink.read(&vec![up_after_losses(0); members.len()]),
            SYMPTOMS
        );
        uplink
    }

    /// Simulates a reading with the given state for each member, and returns the findings.
    fn read(&mut self, link_states: &[LinkState]) -> Vec<String> {
        self.now = self.now.after(PERIOD_MS);
        let links = self
            .group
            .uplink_interfaces()
            .cloned()
            .zip(link_states.iter().copied())
            .collect();
        let last_frame = if self.is_receiving {
            Some(self.now)
        } else {
            None
        };
        self.carrier.update(links, last_frame, self.now);

        let symptoms = [
            (Cause::NoAnswer, "172.18.0.9"),
            (Cause::SilentHost, "fd00:18::1"),
        ];
        let symptoms = symptoms.map(|(cause, subject)| Diagnosis {
            cause,
            bridge: Some(Arc::clone(&self.group.bridge)),
            subject: subject.into(),
            ..Diagnosis::default()
        });
        let mut findings = Vec::new();
        if self.has_symptoms {
            findings.extend(symptoms.map(Finding::from));
        }
        self.carrier
            .replace_symptoms(&self.group, &mut findings, self.sees_requests, self.now);
        let line = |finding: &Finding| format!("{}: {}", finding.cause(), finding.diagnosis.what);
        findings.iter().map(line).collect()
    }
}

#[test]
fn no_carrier_replaces_symptoms_until_traffic_resumes() {
    let mut uplink = Uplink::new(&["eth0"]);
    assert_eq!(uplink.read(&[down_after_losses(1)]), NO_FINDINGS);
    for _ in 0..30 {
        let findings = uplink.read(&[down_after_losses(1)]);
        assert_eq!(
            findings,
            ["no-carrier: the uplink patch-ex-to-phy (eth0) has lost its carrier"]
        );
    }
    uplink.is_receiving = true;
    assert_eq!(uplink.read(&[up_after_losses(1)]), SYMPTOMS);
}

#[test]
fn symptoms_are_suppressed_until_ovn_buffer_expires() {
    let mut uplink = Uplink::new(&["eth0"]);
    uplink.read(&[down_after_losses(1)]);
    uplink.is_receiving = true;
    uplink.sees_requests = false;
    // The readings at 0, 2, ..., 10 s fall within OVN's 10 s buffer timeout.
    for _ in 0..6 {
        assert_eq!(uplink.read(&[up_after_losses(1)]), NO_FINDINGS);
    }
    assert_eq!(uplink.read(&[up_after_losses(1)]), SYMPTOMS);
}

#[test]
fn bond_stays_up_while_any_member_has_carrier() {
    let mut uplink = Uplink::new(&["eth0", "eth1"]);
    for losses in [1, 7, 13] {
        assert_eq!(
            uplink.read(&[down_after_losses(losses), up_after_losses(0)]),
            SYMPTOMS
        );
    }
    uplink.read(&[down_after_losses(13), down_after_losses(1)]);
    assert_eq!(
        uplink.read(&[down_after_losses(13), down_after_losses(1)]),
        ["no-carrier: the uplink patch-ex-to-phy (eth0, eth1) has lost its carrier"]
    );
}

#[test]
fn flapping_is_reported_but_single_loss_is_not() {
    let mut uplink = Uplink::new(&["eth0"]);
    uplink.is_receiving = true;
    uplink.has_symptoms = false;
    assert_eq!(uplink.read(&[up_after_losses(1)]), NO_FINDINGS);
    uplink.has_symptoms = true;
    assert_eq!(
        uplink.read(&[up_after_losses(7)]),
        ["no-carrier: the uplink patch-ex-to-phy (eth0) has lost its carrier 7 times in 10 s"]
    );
}

#[test]
fn spanning_tree_blocking_extends_no_carrier() {
    let mut uplink = Uplink::new(&["eth0"]);
    uplink.read(&[down_after_losses(1)]);
    // The readings at 0, 2, ..., 34 s fall within the 35 s that spanning tree may block for.
    for _ in 0..18 {
        let [finding] = uplink.read(&[up_after_losses(1)]).try_into().unwrap();
        assert!(finding.ends_with("has a carrier again, but no answer has come in since"));
    }
    assert_eq!(uplink.read(&[up_after_losses(1)]), SYMPTOMS);
}

#[test]
fn bfd_down_is_suppressed_during_handshake_grace_period() {
    let mut uplink = Uplink::new(&["eth0"]);
    let diagnosis = Diagnosis {
        bridge: Some(Arc::clone(&uplink.group.bridge)),
        cause: Cause::BfdDown,
        ..Diagnosis::default()
    };
    let bfd_down = Finding::from(diagnosis);
    let is_bfd_down_reported = [DOWN, DOWN, UP, UP, UP, UP, UP].map(|has_carrier| {
        uplink.is_receiving = has_carrier;
        uplink.read(&[LinkState {
            has_carrier,
            losses: INITIAL_LOSSES + 1,
        }]);
        let mut findings = vec![bfd_down.clone()];
        uplink.carrier.replace_symptoms(
            &uplink.group,
            &mut findings,
            uplink.sees_requests,
            uplink.now,
        );
        findings.contains(&bfd_down)
    });
    // Only the last reading, 8 s after the carrier returns, is past the 6 s grace period.
    assert_eq!(
        is_bfd_down_reported,
        [false, false, false, false, false, false, true]
    );
}
