//! Tests attach retries, status output and MAC change reporting for uplinks and bonds.

use neighsteer_common::node_addresses::NodeAddresses;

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
        shared_blocks: BTreeSet::new(),
        has_tc_offload: false,
        attempts: BTreeMap::new(),
        waiting: BTreeSet::new(),
        renames: Vec::new(),
        lost: BTreeSet::new(),
        order: ProgramOrder::new(PathBuf::new()),
        behind: BTreeSet::new(),
        is_survey_due: false,
        tasks: JoinSet::new(),
        #[cfg(feature = "log")]
        logs: BTreeMap::new(),
    };
    attachments.set_interfaces([(interface.into(), InterfacePeer::Network(POLICY))].into_iter());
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
    for backoff_secs in [5, 10, 20, 40, 80, 160, 300, 300] {
        attachments.on_job_finished(busy_error());
        tokio::time::advance(Duration::from_secs(backoff_secs - 1)).await;
        attachments.check();
        assert!(
            attachments.tasks.is_empty(),
            "retried before {backoff_secs} s"
        );
        tokio::time::advance(Duration::from_secs(1)).await;
        attachments.check();
        assert!(
            finished_job(&mut attachments.tasks).await.is_some(),
            "not retried after {backoff_secs} s"
        );
    }
    assert!(attachments.status(&[])[0].error.is_some());
    // New options are tried without waiting for the backoff.
    attachments.on_job_finished(busy_error());
    attachments.set_interfaces([("nowhere0".into(), InterfacePeer::Host)].into_iter());
    attachments.check();
    assert!(finished_job(&mut attachments.tasks).await.is_some());
}

#[tokio::test]
async fn check_does_not_duplicate_running_attempt() {
    let mut attachments = attachments("nowhere0");
    let options = attachments.wanted["nowhere0"].clone();
    attachments.check();
    attachments.check();
    finished_job(&mut attachments.tasks).await.unwrap();
    let busy_error = Err(DatapathError::XdpBusy {
        interface: "nowhere0".to_owned(),
    });
    attachments.on_job_finished(Outcome::Attempted(options, busy_error));
    assert!(attachments.tasks.is_empty());
}

/// Arbitrary kernel IDs for the maps that report MAC changes.
const MAPS: MacChangeMaps = MacChangeMaps {
    ring: 1,
    last_macs: 2,
};

/// Records a successful attach with the given map IDs and the interface's current bond membership.
fn mark_attached(attachments: &mut Attachments, interface: &str, maps: MacChangeMaps) {
    let attached = Attached {
        interface: interface.to_owned(),
        interface_index: 1,
        mode: neighsteer_datapath::hook::Mode::Tcx,
        program_id: 1,
        replaced: false,
        counters_kept: false,
        warnings: Vec::new(),
    };
    let attempt = Attempt {
        options: attachments.wanted[interface].clone(),
        bond: attachments.bond_members(interface).to_vec(),
        result: Ok(attached),
        maps: Some(maps),
        failures: 0,
        retry_at: Instant::now(),
    };
    attachments.attempts.insert(interface.to_owned(), attempt);
}

#[test]
fn mac_changes_are_reported_only_if_all_frames_and_vlan_tags_are_visible() {
    let mut attachments = attachments("eth0");
    let mac_change_ring = |attachments: &Attachments| attachments.shared_ring(["eth0"].into_iter());
    assert_eq!(mac_change_ring(&attachments), None);
    mark_attached(&mut attachments, "eth0", MAPS);
    let first = mac_change_ring(&attachments).unwrap();
    let same_ring = MacChangeMaps {
        last_macs: 3,
        ..MAPS
    };
    mark_attached(&mut attachments, "eth0", same_ring);
    assert_eq!(
        mac_change_ring(&attachments).unwrap(),
        first,
        "the ring should be unchanged"
    );
    let new_ring = MacChangeMaps {
        ring: 4,
        last_macs: 5,
    };
    mark_attached(&mut attachments, "eth0", new_ring);
    assert_ne!(mac_change_ring(&attachments).unwrap(), first);

    // Offloads hide frames or VLAN tags from the program, so its reports would be incomplete.
    attachments.has_hardware_offload = true;
    assert_eq!(mac_change_ring(&attachments), None);
    attachments.has_hardware_offload = false;
    let attempt = attachments.attempts.get_mut("eth0").unwrap();
    let interface = "eth0".to_owned();
    let warning = neighsteer_datapath::attach::Warning::RxVlanOffload { interface };
    attempt.result.as_mut().unwrap().warnings.push(warning);
    assert_eq!(mac_change_ring(&attachments), None);
}

#[test]
fn status_shows_drop_only_for_uplinks() {
    let mut attachments = attachments("eth0");
    attachments.validate = Validate::Drop;
    for (peer, expected) in [
        (InterfacePeer::Network(POLICY), "drop"),
        (InterfacePeer::Hosts, "count"),
        (InterfacePeer::Host, "count"),
    ] {
        attachments.set_interfaces([("eth0".into(), peer)].into_iter());
        mark_attached(&mut attachments, "eth0", MAPS);
        assert_eq!(attachments.status(&[])[0].validate, expected);
    }
}

#[test]
fn bond_reports_mac_changes_once_all_members_share_maps() {
    let members = ["eth0", "eth1"];
    let mut attachments = attachments("eth0");
    mark_attached(&mut attachments, "eth0", MAPS);
    attachments.set_interfaces(
        members
            .map(|member| (member.into(), InterfacePeer::Network(POLICY)))
            .into_iter(),
    );
    attachments.bonds = vec![members.map(str::to_owned).into()];
    let members_to_attach = |attachments: &Attachments| -> Vec<&str> {
        members
            .into_iter()
            .filter(|member| attachments.options_if_due(member).is_some())
            .collect()
    };
    let reports_mac_changes =
        |attachments: &Attachments| attachments.shared_ring(members.into_iter()).is_some();
    assert_eq!(members_to_attach(&attachments), members);
    assert!(!reports_mac_changes(&attachments));

    // Each time the first member gets new maps, the second must be reattached to share them.
    for last_macs in [3, 4] {
        let maps = MacChangeMaps { last_macs, ..MAPS };
        mark_attached(&mut attachments, "eth0", maps);
        assert_eq!(members_to_attach(&attachments), ["eth1"]);
        assert!(!reports_mac_changes(&attachments));
        mark_attached(&mut attachments, "eth1", maps);
        assert_eq!(members_to_attach(&attachments).len(), 0);
        assert!(reports_mac_changes(&attachments));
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
    attachments.on_job_finished(failure());
    assert_eq!(attachments.status(&[]).len(), 1);
    attachments.set_topology(&Topology::default());
    assert_eq!(attachments.status(&[]).len(), 0);
    attachments.on_job_finished(failure());
    assert_eq!(
        attachments.status(&[]).len(),
        0,
        "a late failure should be ignored"
    );
}
