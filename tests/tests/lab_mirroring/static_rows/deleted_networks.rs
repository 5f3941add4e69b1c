//! Tests that static bindings are cleaned up when a UDN is removed or recreated. On OVN 23.03, a
//! binding left behind for a deleted port stalls northd.

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{AgentProcess, Daemon, Lab, Network, OvnVersion};
use nix::sys::signal::Signal;

use super::support::{Binding, Nodes, Peers};
use crate::rig::{Rig, eventually};

const UDNS: u16 = 8;

/// Starts a node and waits for the agent's static bindings. The node has no masquerade rows: only
/// OVN-Kubernetes deletes those, so here they would outlive their port and stall northd.
fn start_with_udns(version: OvnVersion, udns: u16) -> (Nodes, AgentProcess) {
    let rig = Rig::new(Lab::builder().version(version).masquerade(false).udns(udns));
    let nodes = Nodes::without_masquerade_rows(rig, Peers(2));
    let agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    (nodes, agent)
}

/// Removes UDNs one by one. Before each removal, changes a node's MAC and calls `before_removal`.
/// northd must process every removal.
fn assert_northd_survives_removals(before_removal: impl Fn(&Lab, Network)) {
    let (mut nodes, _agent) = start_with_udns(OvnVersion::V23_03, UDNS);
    for (id, last_octet) in (1..UDNS).zip(1u8..) {
        let mac = Mac([0x02, 0xdd, 0, 0, 0, last_octet]);
        nodes.peers[0].set_mac(mac).unwrap();
        nodes.manifests.write_peer(&nodes.peers[0]).unwrap();
        before_removal(&nodes.rig.lab, Network(id));
        // This blocks until northd and ovn-controller have processed the removal.
        nodes.rig.lab.remove_udn(id).unwrap();
    }
    nodes.rig.lab.add_udn(UDNS + 1).unwrap();
    nodes.wait_for_static_rows();
    nodes.rig.lab.sync().unwrap();
}

#[test]
fn northd_survives_router_deleted_before_its_rows() {
    let keep_rows = |_: &Lab, _: Network| {};
    assert_northd_survives_removals(keep_rows);
}

#[test]
fn northd_survives_rows_deleted_before_their_router() {
    assert_northd_survives_removals(|lab, network| {
        let port = network.external_port();
        lab.delete_static_bindings(&port).unwrap();
    });
}

#[test]
fn orphaned_rows_are_deleted_on_agent_restart() {
    let (mut nodes, mut agent) = start_with_udns(OvnVersion::V25_03, 3);
    agent.kill().unwrap();
    nodes.rig.lab.remove_udn(2).unwrap();
    assert!(nodes.written_rows().len() > nodes.expected_rows().len());
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
}

#[test]
fn orphaned_rows_are_deleted_without_state_file() {
    let (mut nodes, mut agent) = start_with_udns(OvnVersion::V25_03, 3);
    let remove_udn_and_state_file = |nodes: &mut Nodes, id| {
        nodes.remove_state_file();
        nodes.rig.lab.remove_udn(id).unwrap();
        assert!(nodes.written_rows().len() > nodes.expected_rows().len());
    };

    // A restarted agent deletes the orphans.
    agent.kill().unwrap();
    remove_udn_and_state_file(&mut nodes, 2);
    agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();

    // So does `cleanup`.
    agent.kill().unwrap();
    remove_udn_and_state_file(&mut nodes, 3);
    let output = nodes.rig.run(&["cleanup"]);
    assert!(output.status.success(), "{output:?}");
    let remaining = nodes.written_rows();
    assert!(remaining.is_empty(), "{remaining:?}");
}

/// The state of the agent while a UDN is deleted and recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AgentState {
    Running,
    Frozen,
    Killed,
}

/// Recreates a UDN under the same name before northd has seen the deletion. northd must keep
/// working, and the new router must get its rows.
fn assert_northd_survives_recreation(agent_state: AgentState) {
    let (mut nodes, mut agent) = start_with_udns(OvnVersion::V23_03, 4);
    for (id, last_octet) in [(2, 1), (3, 2)] {
        let lab = &nodes.rig.lab;
        let rows_before = rows_for_network(&nodes, id);
        lab.signal_daemon(Daemon::Northd, Signal::SIGSTOP).unwrap();
        match agent_state {
            AgentState::Running => {}
            AgentState::Frozen => agent.signal(Signal::SIGSTOP).unwrap(),
            AgentState::Killed => agent.kill().unwrap(),
        }
        lab.recreate_udn(id).unwrap();
        if agent_state == AgentState::Running {
            // The recreated port has no rows yet, while all other ports get the new MAC.
            let mac = Mac([0x02, 0xee, 0, 0, 0, last_octet]);
            nodes.peers[0].set_mac(mac).unwrap();
            nodes.manifests.write_peer(&nodes.peers[0]).unwrap();
            let port = Network(id).external_port();
            let mut rows_on_other_ports = nodes.expected_rows();
            rows_on_other_ports.retain(|(row_port, ..)| *row_port != port);
            eventually("rows on every router except the new one", || {
                let written = nodes.written_rows();
                if written == rows_on_other_ports {
                    Ok(())
                } else {
                    Err(format!("{written:?}"))
                }
            });
        } else {
            assert_eq!(rows_for_network(&nodes, id), rows_before);
        }
        let lab = &nodes.rig.lab;
        lab.signal_daemon(Daemon::Northd, Signal::SIGCONT).unwrap();
        match agent_state {
            AgentState::Running => {}
            AgentState::Frozen => agent.signal(Signal::SIGCONT).unwrap(),
            AgentState::Killed => agent = nodes.agent(&[]),
        }
        nodes.rig.lab.sync().unwrap();
        nodes.wait_for_static_rows();
        nodes.rig.lab.sync().unwrap();
    }
}

fn rows_for_network(nodes: &Nodes, id: u16) -> Vec<Binding> {
    let port = Network(id).external_port();
    nodes
        .written_rows()
        .into_iter()
        .filter(|(row_port, ..)| *row_port == port)
        .collect()
}

#[test]
fn northd_survives_udn_recreation() {
    assert_northd_survives_recreation(AgentState::Running);
}

#[test]
fn northd_recovers_from_udn_recreation_during_agent_hang() {
    assert_northd_survives_recreation(AgentState::Frozen);
}

#[test]
fn northd_recovers_from_udn_recreation_while_agent_is_down() {
    assert_northd_survives_recreation(AgentState::Killed);
}

#[test]
fn rows_kept_across_reboot_do_not_stall_northd() {
    let (mut nodes, mut agent) = start_with_udns(OvnVersion::V23_03, 5);
    let mut recreated_ports = Vec::new();
    for (removed, recreated) in [(2, 3), (4, 5)] {
        agent.kill().unwrap();
        nodes.remove_state_file();
        agent = nodes.rig.agent(&["--keep-rows"]);
        let row_count = nodes.written_rows().len();
        nodes
            .rig
            .wait_until_status("static rows to sync", |status| {
                let rows_status = &status["nodes"]["static_rows"];
                let synced = rows_status["synced"] == true && rows_status["ours"] == row_count;
                synced && status["nodes"]["lock"] == "held"
            });
        // This blocks until northd has processed the removal.
        nodes.rig.lab.remove_udn(removed).unwrap();
        nodes.rig.lab.recreate_udn(recreated).unwrap();
        nodes.rig.lab.sync().unwrap();
        // Without node data, the agent cannot write rows for the new router.
        recreated_ports.push(Network(recreated).external_port());
        let mut wanted = nodes.expected_rows();
        wanted.retain(|(port, ..)| !recreated_ports.contains(port));
        // northd may catch up before the agent has seen the new router.
        nodes.wait_for_rows(&wanted);
        nodes.rig.lab.sync().unwrap();
    }
}

#[test]
fn cleanup_with_keep_rows_still_deletes_orphaned_rows() {
    let (mut nodes, mut agent) = start_with_udns(OvnVersion::V25_03, 3);
    agent.kill().unwrap();
    nodes.rig.lab.remove_udn(2).unwrap();
    let output = nodes.rig.run(&["cleanup", "--keep-rows"]);
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("4 static bindings deleted"), "{text}");
    assert!(text.contains("8 static bindings kept"), "{text}");
    assert_eq!(nodes.written_rows(), nodes.expected_rows());
}
