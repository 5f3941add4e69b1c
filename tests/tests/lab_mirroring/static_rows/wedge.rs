//! On OVN 23.03 a static binding that is left for a deleted port stops northd.

use neighsteer::ids::Mac;
use neighsteer_tests::lab::{AgentProcess, Daemon, Lab, Network, OvnVersion};
use nix::sys::signal::Signal;

use super::support::{Binding, Nodes};
use crate::rig::{Rig, eventually};

const UDNS: u16 = 8;

/// Starts a node and waits for the agent's static bindings. The node has no masquerade rows,
/// because OVN-Kubernetes would have to delete those.
fn start(version: OvnVersion, udns: u16) -> (Nodes, AgentProcess) {
    let rig = Rig::build(Lab::builder().version(version).masquerade(false), udns, &[]);
    let nodes = Nodes::on_bare(rig, 2);
    let agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    (nodes, agent)
}

/// Removes UDNs one by one. Before each removal, changes a node's MAC and calls `before`. northd
/// must process every removal.
fn assert_northd_survives_removals(before: impl Fn(&Lab, Network)) {
    let (mut nodes, _agent) = start(OvnVersion::V23_03, UDNS);
    for (id, last) in (1..UDNS).zip(1u8..) {
        let mac = Mac([0x02, 0xdd, 0, 0, 0, last]);
        nodes.peers[0].set_mac(mac).unwrap();
        nodes.manifests.put(&nodes.peers[0]).unwrap();
        before(&nodes.rig.lab, Network(id));
        // Waits until northd and ovn-controller have followed.
        nodes.rig.lab.remove_udn(id).unwrap();
    }
    nodes.rig.lab.add_udn(UDNS + 1).unwrap();
    nodes.wait_for_static_rows();
    nodes.rig.lab.sync().unwrap();
}

#[test]
fn northd_keeps_working_if_a_router_is_deleted_before_its_static_rows() {
    assert_northd_survives_removals(|_, _| {});
}

#[test]
fn northd_keeps_working_if_a_routers_static_rows_are_deleted_first() {
    assert_northd_survives_removals(|lab, network| {
        let port = network.external_port();
        lab.delete_static_bindings(&port).unwrap();
    });
}

#[test]
fn rows_of_a_udn_removed_while_the_agent_was_down_are_deleted_at_its_restart() {
    let (mut nodes, mut agent) = start(OvnVersion::V25_03, 3);
    agent.kill().unwrap();
    nodes.rig.lab.remove_udn(2).unwrap();
    assert!(nodes.written().len() > nodes.wanted().len());
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
}

#[test]
fn rows_of_a_removed_udn_are_deleted_even_without_the_state_file() {
    let (mut nodes, mut agent) = start(OvnVersion::V25_03, 3);
    for by_cleanup in [false, true] {
        agent.kill().unwrap();
        nodes.forget_state();
        let id = if by_cleanup { 3 } else { 2 };
        nodes.rig.lab.remove_udn(id).unwrap();
        assert!(nodes.written().len() > nodes.wanted().len());
        if by_cleanup {
            let output = nodes.rig.run(&["cleanup"]);
            assert!(output.status.success(), "{output:?}");
            assert!(nodes.written().is_empty(), "{:?}", nodes.written());
        } else {
            agent = nodes.agent(&[]);
            nodes.wait_for_static_rows();
        }
    }
}

/// What the agent does while a UDN is deleted and recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meanwhile {
    Runs,
    Hangs,
    IsKilled,
}

/// Recreates a UDN under the same name before northd has seen the deletion. northd must keep
/// working, and the new router must get its rows.
fn assert_northd_survives_recreation(meanwhile: Meanwhile) {
    let (mut nodes, mut agent) = start(OvnVersion::V23_03, 4);
    for (id, last) in [(2, 1), (3, 2)] {
        let lab = &nodes.rig.lab;
        let former = rows_at(&nodes, id);
        lab.signal_daemon(Daemon::Northd, Signal::SIGSTOP).unwrap();
        match meanwhile {
            Meanwhile::Runs => {}
            Meanwhile::Hangs => agent.signal(Signal::SIGSTOP).unwrap(),
            Meanwhile::IsKilled => agent.kill().unwrap(),
        }
        lab.recreate_udn(id).unwrap();
        if meanwhile == Meanwhile::Runs {
            // The recreated port has no rows yet, while all other ports get the new MAC.
            let mac = Mac([0x02, 0xee, 0, 0, 0, last]);
            nodes.peers[0].set_mac(mac).unwrap();
            nodes.manifests.put(&nodes.peers[0]).unwrap();
            let port = Network(id).external_port();
            let mut others = nodes.wanted();
            others.retain(|(row_port, ..)| *row_port != port);
            eventually("all rows but those of the new router", || {
                let written = nodes.written();
                if written == others {
                    Ok(())
                } else {
                    Err(format!("{written:?}"))
                }
            });
        } else {
            assert_eq!(rows_at(&nodes, id), former);
        }
        let lab = &nodes.rig.lab;
        lab.signal_daemon(Daemon::Northd, Signal::SIGCONT).unwrap();
        match meanwhile {
            Meanwhile::Runs => {}
            Meanwhile::Hangs => agent.signal(Signal::SIGCONT).unwrap(),
            Meanwhile::IsKilled => agent = nodes.agent(&[]),
        }
        nodes.rig.lab.sync().unwrap();
        nodes.wait_for_static_rows();
        nodes.rig.lab.sync().unwrap();
    }
}

fn rows_at(nodes: &Nodes, id: u16) -> Vec<Binding> {
    let port = Network(id).external_port();
    nodes
        .written()
        .into_iter()
        .filter(|(row_port, ..)| *row_port == port)
        .collect()
}

#[test]
fn a_udn_recreated_before_northd_saw_its_deletion_does_not_stop_northd() {
    assert_northd_survives_recreation(Meanwhile::Runs);
}

#[test]
fn a_udn_recreated_while_the_agent_hung_does_not_stop_northd_for_good() {
    assert_northd_survives_recreation(Meanwhile::Hangs);
}

#[test]
fn a_udn_recreated_while_the_agent_was_dead_does_not_stop_northd_for_good() {
    assert_northd_survives_recreation(Meanwhile::IsKilled);
}

#[test]
fn rows_that_are_kept_over_a_reboot_stop_no_northd_when_their_port_goes() {
    let (mut nodes, mut agent) = start(OvnVersion::V23_03, 5);
    let mut recreated_ports = Vec::new();
    for (removed, recreated) in [(2, 3), (4, 5)] {
        agent.kill().unwrap();
        nodes.forget_state();
        agent = nodes.rig.agent(&["--keep-rows"]);
        let rows = nodes.written().len();
        nodes
            .rig
            .wait_until_status("rows that are watched", |status| {
                let rows_status = &status["nodes"]["static_rows"];
                let known = rows_status["synced"] == true && rows_status["ours"] == rows;
                known && status["nodes"]["lock"] == "held"
            });
        // Waits until northd has followed.
        nodes.rig.lab.remove_udn(removed).unwrap();
        nodes.rig.lab.recreate_udn(recreated).unwrap();
        nodes.rig.lab.sync().unwrap();
        // The agent has no source of nodes: it does not know the rows for the new router.
        recreated_ports.push(Network(recreated).external_port());
        let mut wanted = nodes.wanted();
        wanted.retain(|(port, ..)| !recreated_ports.contains(port));
        // northd may have followed before the agent knows of the new router.
        nodes.wait_for_rows(&wanted);
        nodes.rig.lab.sync().unwrap();
    }
}

#[test]
fn a_cleanup_that_keeps_rows_deletes_those_of_ports_that_are_gone() {
    let (mut nodes, mut agent) = start(OvnVersion::V25_03, 3);
    agent.kill().unwrap();
    nodes.rig.lab.remove_udn(2).unwrap();
    let output = nodes.rig.run(&["cleanup", "--keep-rows"]);
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("4 static bindings deleted"), "{text}");
    assert!(text.contains("8 static bindings kept"), "{text}");
    assert_eq!(nodes.written(), nodes.wanted());
}
