//! Tests attach retries, status output and MAC change reporting for uplinks and bonds.

use neighsteer_common::NodeAddresses;

use super::*;

const POLICY: Policy = Policy {
    bridge_mac: [2, 0, 0, 0, 0, 1],
    gateway_vlan: None,
    node_addresses: NodeAddresses::NONE,
};

fn attachments(interface: &str) -> Attachments {
    let mut attachments = Attachments {
        hook: Some(Hook::Tc),
        tag: None,
        validate: Validate::default(),
        bpffs: PathBuf::new(),
        wanted: BTreeMap::new(),
        bonds: Vec::new(),
        attempted_bond: Vec::new(),
        has_hardware_offload: false,
        has_tc_offload: false,
        attempts: BTreeMap::new(),
        waiting: BTreeSet::new(),
        renames: Vec::new(),
        lost: BTreeSet::new(),
        is_survey_due: false,
        tasks: JoinSet::new(),
        #[cfg(feature = "log")]
        logs: BTreeMap::new(),
    };
    attachments.want_only([(interface.into(), Behind::Network(POLICY))].into_iter());
    attachments
}

#[tokio::test(start_paused = true)]
async fn failed_attach_is_retried_with_exponential_backoff() {
    let mut attachments = attachments("nowhere0");
    let options = attachments.wanted["nowhere0"].clone();
    let busy_error = || {
        let interface = "nowhere0".to_owned();
        Outcome::Attempted(options.clone(), Err(DatapathError::XdpBusy { interface }))
    };
    for wait in [5, 10, 20, 40, 80, 160, 300, 300] {
        attachments.note(busy_error());
        tokio::time::advance(Duration::from_secs(wait - 1)).await;
        attachments.check();
        assert!(attachments.tasks.is_empty(), "retried before {wait} s");
        tokio::time::advance(Duration::from_secs(1)).await;
        attachments.check();
        assert!(attachments.finished().await.is_some(), "{wait}");
    }
    assert!(attachments.status(&[])[0].error.is_some());
    // New options are tried without waiting for the backoff.
    attachments.note(busy_error());
    attachments.want_only([("nowhere0".into(), Behind::Host)].into_iter());
    attachments.check();
    assert!(attachments.finished().await.is_some());
}

#[tokio::test]
async fn check_does_not_duplicate_running_attempt() {
    let mut attachments = attachments("nowhere0");
    let options = attachments.wanted["nowhere0"].clone();
    attachments.check();
    attachments.check();
    attachments.finished().await.unwrap();
    let busy_error = Err(DatapathError::XdpBusy {
        interface: "nowhere0".to_owned(),
    });
    attachments.note(Outcome::Attempted(options, busy_error));
    assert!(attachments.tasks.is_empty());
}

/// Records a successful attach with the given map IDs and the interface's current bond membership.
fn mark_attached(attachments: &mut Attachments, interface: &str, ring: u32, last_macs: u32) {
    let attached = Attached {
        interface: interface.to_owned(),
        interface_index: 1,
        mode: crate::datapath::Mode::Tcx,
        program_id: last_macs,
        replaced: false,
        counters_kept: false,
        warnings: Vec::new(),
    };
    let attempt = Attempt {
        options: attachments.wanted[interface].clone(),
        bond: attachments.bond_of(interface).to_vec(),
        result: Ok(attached),
        maps: Some(MacChangeMaps { ring, last_macs }),
        failures: 0,
        retry_at: Instant::now(),
    };
    attachments.attempts.insert(interface.to_owned(), attempt);
}

#[test]
fn reporting_requires_visibility_of_all_frames_and_tags() {
    let mut attachments = attachments("eth0");
    let reporting = |attachments: &Attachments| attachments.shared_ring_of(["eth0"].into_iter());
    assert_eq!(reporting(&attachments), None);
    mark_attached(&mut attachments, "eth0", 1, 2);
    let first = reporting(&attachments).unwrap();
    mark_attached(&mut attachments, "eth0", 1, 3);
    assert_eq!(reporting(&attachments).unwrap(), first, "the same ring");
    mark_attached(&mut attachments, "eth0", 4, 5);
    assert_ne!(reporting(&attachments).unwrap(), first);

    attachments.has_hardware_offload = true;
    assert_eq!(reporting(&attachments), None);
    attachments.has_hardware_offload = false;
    let attempt = attachments.attempts.get_mut("eth0").unwrap();
    let interface = "eth0".to_owned();
    let warning = crate::datapath::Warning::RxVlanOffload { interface };
    attempt.result.as_mut().unwrap().warnings.push(warning);
    assert_eq!(reporting(&attachments), None);
}

#[test]
fn status_shows_drop_only_for_uplinks() {
    let mut attachments = attachments("eth0");
    attachments.validate = Validate::Drop;
    for (behind, expected) in [
        (Behind::Network(POLICY), "drop"),
        (Behind::Hosts, "count"),
        (Behind::Host, "count"),
    ] {
        attachments.want_only([("eth0".into(), behind)].into_iter());
        mark_attached(&mut attachments, "eth0", 1, 2);
        assert_eq!(attachments.status(&[])[0].validate, expected);
    }
}

#[test]
fn bond_reports_once_all_members_share_maps() {
    let members = ["eth0", "eth1"];
    let mut attachments = attachments("eth0");
    mark_attached(&mut attachments, "eth0", 1, 2);
    attachments.want_only(
        members
            .map(|member| (member.into(), Behind::Network(POLICY)))
            .into_iter(),
    );
    attachments.bonds = vec![members.map(str::to_owned).into()];
    // Returns whether each member is due for an attach, and whether the bond reports MAC changes.
    let state = |attachments: &Attachments| {
        let due = members.map(|member| attachments.options_if_due(member).is_some());
        (
            due,
            attachments.shared_ring_of(members.into_iter()).is_some(),
        )
    };
    assert_eq!(state(&attachments), ([true, true], false));
    for last_macs in [3, 4] {
        mark_attached(&mut attachments, "eth0", 1, last_macs);
        assert_eq!(state(&attachments), ([false, true], false));
        mark_attached(&mut attachments, "eth1", 1, last_macs);
        assert_eq!(state(&attachments), ([false, false], true));
    }
}

#[test]
fn failure_is_cleared_when_uplink_is_removed() {
    let mut attachments = attachments("eth0");
    let options = attachments.wanted["eth0"].clone();
    let failure = || {
        let interface = "eth0".to_owned();
        Outcome::Attempted(
            options.clone(),
            Err(DatapathError::NoInterface { interface }),
        )
    };
    attachments.note(failure());
    assert_eq!(attachments.status(&[]).len(), 1);
    attachments.want(&Topology::default());
    assert_eq!(attachments.status(&[]).len(), 0);
    attachments.note(failure());
    assert_eq!(
        attachments.status(&[]).len(),
        0,
        "a late failure is ignored"
    );
}
