//! Tests that node changes are not lost when the northbound server crashes or restarts.

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{Daemon, Lab, Network};

use super::support::{Nodes, Peers};
use crate::rig::Rig;

#[test]
fn node_changes_survive_northbound_restart() {
    let mut nodes = Nodes::new(Rig::new(Lab::builder().udns(6)), Peers(4));
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    for round in 1..=3 {
        // Change nodes before the crash, during the downtime, and right after the restart.
        change_mac(&mut nodes, 0, round);
        nodes.rig.lab.kill_daemon(Daemon::Northbound).unwrap();
        change_mac(&mut nodes, 1, round);
        let removed_peer = nodes.peers.pop().unwrap();
        nodes.manifests.remove(&removed_peer.name()).unwrap();
        nodes.rig.lab.start_daemon(Daemon::Northbound).unwrap();
        change_mac(&mut nodes, 0, round + 10);
        nodes.wait_for_static_rows();
        nodes.assert_masquerade_rows_unchanged();
        // Restore the removed node.
        nodes.manifests.write_peer(&removed_peer).unwrap();
        nodes.peers.push(removed_peer);
        nodes.rig.lab.restart_daemon(Daemon::Northbound).unwrap();
        nodes.wait_for_static_rows();
    }
    nodes.rig.lab.sync().unwrap();
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn node_joining_during_northbound_outage_is_mirrored() {
    let mut nodes = Nodes::new(
        Rig::new(Lab::builder().udns(3).pods_on_networks([3])),
        Peers(1),
    );
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    nodes.rig.lab.kill_daemon(Daemon::Northbound).unwrap();
    let new_peer = nodes.rig.lab.add_peer_node(2).unwrap();
    nodes.manifests.write_peer(&new_peer).unwrap();
    nodes.rig.wait_until_status("the new node", |status| {
        let is_down = status["databases"]["OVN_Northbound"]["connected"] == false;
        is_down && status["nodes"]["source"]["nodes"]["known"] == 3
    });
    for address in new_peer.addresses() {
        nodes.rig.ping(Network(3), address);
        nodes.rig.wait_until_known_to_all(address);
    }
    nodes.rig.lab.start_daemon(Daemon::Northbound).unwrap();
    nodes.peers.push(new_peer);
    nodes.wait_for_static_rows();
}

fn change_mac(nodes: &mut Nodes, peer: u8, last_octet: u8) {
    let node = &mut nodes.peers[usize::from(peer)];
    node.set_mac(Mac([0x02, 0xee, 0, 0, peer, last_octet]))
        .unwrap();
    nodes.manifests.write_peer(node).unwrap();
}
