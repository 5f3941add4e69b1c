//! Tests that each fault raises a single incident with the underlying error, and that an incident
//! stays open when the agent is unable to recheck it.

use std::{net::IpAddr, process::Command, time::Duration};

use neighsteer_tests::{
    exit_code::EXIT_FAULT,
    lab::{BRIDGE, Daemon, GATEWAY_IPV4, Lab, Network, Release, wait_until},
};
use nix::sys::signal::{SigSet, Signal};

use crate::{
    HOST_IP, UNUSED_IP,
    faults::{Mode, all_incidents, no_traffic, provoke_incidents, send_from_pod, start_node},
    open_incidents,
    rig::{TIMEOUT, eventually},
    wait_for_incidents_to_close,
};

#[test]
fn incident_stays_open_while_check_cannot_run() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    let flow = "priority=998,arp,arp_op=2,actions=drop";
    rig.lab.ofctl_on(BRIDGE, &["add-flow"], &[flow]).unwrap();
    let key = "frames-dropped ARP replies".to_owned();
    provoke_incidents(&rig, [(key.clone(), "priority=998")], no_traffic);
    // Disable the OpenFlow version that the agent needs to read the flows.
    rig.lab
        .vsctl(["set", "bridge", BRIDGE, "protocols=OpenFlow13"])
        .unwrap();
    // An incident closes 10 s after `last_ms`, when its fault was last reported. It therefore stays
    // open as long as `last_ms` keeps advancing.
    let last_ms = || all_incidents(&rig)[0]["last_ms"].as_i64().unwrap();
    rig.wait_until_status("a failed check", |status| {
        status["not_checked"][BRIDGE].is_string()
    });

    let check_failed_ms = last_ms();
    eventually("the incident to stay open for another 4 s", || {
        if last_ms() > check_failed_ms + 4_000 {
            Ok(())
        } else {
            Err("last_ms has not advanced far enough")
        }
    });
    assert_eq!(open_incidents(&rig), [key]);

    for command in ["incidents", "status"] {
        let output = rig.query(&[command]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.code() == Some(EXIT_FAULT) && text.contains("not checked: the flows"),
            "{text}"
        );
    }
}

#[test]
fn southbound_write_failure_is_reported_with_io_error() {
    // Block SIGXFSZ, which would kill ovsdb-server when it hits the file size limit. The daemons
    // inherit this signal mask.
    SigSet::from(Signal::SIGXFSZ).thread_block().unwrap();
    let (rig, agent) = start_node(Lab::builder(), Mode::Steering);
    rig.lab.add_external_host(UNUSED_IP.into()).unwrap();
    // Stall the agent, so that it mirrors the new row only once the database cannot grow.
    agent.signal(Signal::SIGSTOP).unwrap();
    rig.make_source_learn_next_hop(&HOST_IP.to_string());
    let pid = rig.lab.pid(Daemon::Southbound).unwrap().to_string();
    let set_file_size_limit = |bytes: &str| {
        let status = Command::new("prlimit")
            .args([&format!("--fsize={bytes}:"), "--pid", &pid])
            .status();
        assert!(status.unwrap().success());
    };
    set_file_size_limit("1");
    agent.signal(Signal::SIGCONT).unwrap();
    let expected_error = "OVN_Southbound cannot write: I/O error";
    provoke_incidents(
        &rig,
        [("daemon-down OVN_Southbound".to_owned(), expected_error)],
        no_traffic,
    );
    let output = rig.run(&["why", "tenant-1", &UNUSED_IP.to_string()]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.code() == Some(EXIT_FAULT) && text.contains(expected_error),
        "{text}"
    );
    assert!(!text.contains("ovn-controller is running"), "{text}");

    set_file_size_limit("unlimited");
    wait_for_incidents_to_close(&rig);
}

#[test]
fn wrong_switch_port_vlan_raises_single_incident() {
    let (rig, _agent) = start_node(Lab::builder().vlan(100), Mode::Steering);
    rig.lab
        .vsctl(["set", "port", "access0", "tag=200"])
        .unwrap();
    rig.lab.clear_mac_bindings().unwrap();
    let remote_ips = ["192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());
    let hosts = (100..112).map(|host| IpAddr::from([172, 18, 0, host]));
    let addresses: Vec<_> = remote_ips.into_iter().chain(hosts).collect();
    wait_until(TIMEOUT * 2, "one incident for all hosts", || {
        send_from_pod(&rig, Network(1), &addresses);
        let (report, _) = rig.query_json(&["incidents"]);
        let folded_count = report["open"][0]["figures"]["addresses"]
            .as_array()
            .map(Vec::len);
        // The 12 hosts and the IPv6 gateway are folded into the IPv4 gateway's incident.
        if folded_count == Some(13) && open_incidents(&rig) == [format!("no-answer {GATEWAY_IPV4}")]
        {
            Ok(())
        } else {
            Err(report)
        }
    })
    .unwrap();
    let incidents = all_incidents(&rig);
    assert!(
        incidents
            .iter()
            .all(|incident| incident["cause"] == "no-answer"),
        "{incidents:?}"
    );
}

#[test]
fn localnet_pod_unreachable_from_udn_is_not_reported_as_down() {
    let (mut rig, _agent) = start_node(Lab::builder().release(Release::V1_3), Mode::Steering);
    rig.lab.add_secondary_localnet("phys").unwrap();
    // The lab numbers secondary localnets downwards from the highest network ID.
    let first_localnet = Network(u16::MAX);
    let pod = rig.lab.pod_netns(first_localnet);
    for arguments in [
        &format!("addr add {HOST_IP}/16 dev eth0"),
        "link set eth0 up",
    ] {
        assert!(
            pod.command("ip")
                .args(arguments.split(' '))
                .status()
                .unwrap()
                .success()
        );
    }

    let expected = (
        format!("silent-host {HOST_IP}"),
        "is behind patch-cluster_udn_phys",
    );
    provoke_incidents(&rig, [expected], || {
        let reply = rig
            .lab
            .ping(Network(1), HOST_IP.into(), Duration::from_millis(500));
        assert_eq!(reply.unwrap(), None);
    });
}
