//! The northbound server restarts while nodes change.

use neighsteer::ids::Mac;
use neighsteer_tests::lab::{Daemon, Lab, Network};

use super::support::Nodes;
use crate::rig::Rig;

#[test]
fn nodes_that_change_around_a_restart_of_the_northbound_server_are_written_when_it_is_back() {
    let mut nodes = Nodes::on(Rig::build(Lab::builder(), 6, &[]), 4);
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    for round in 1..=3 {
        // Change nodes before the crash, during the downtime, and right after the restart.
        change_mac(&mut nodes, 0, round);
        nodes.rig.lab.kill_daemon(Daemon::Northbound).unwrap();
        change_mac(&mut nodes, 1, round);
        let gone = nodes.peers.pop().unwrap();
        nodes.manifests.remove(&gone.name()).unwrap();
        nodes.rig.lab.start_daemon(Daemon::Northbound).unwrap();
        change_mac(&mut nodes, 0, round + 10);
        nodes.wait_for_static_rows();
        nodes.assert_masquerade_rows_unchanged();
        // Restore the removed node.
        nodes.manifests.put(&gone).unwrap();
        nodes.peers.push(gone);
        nodes.rig.lab.restart_daemon(Daemon::Northbound).unwrap();
        nodes.wait_for_static_rows();
    }
    nodes.rig.lab.sync().unwrap();
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn a_node_that_joins_while_the_northbound_server_is_away_is_reached_by_the_mirror_until_then() {
    let mut nodes = Nodes::on(Rig::build(Lab::builder(), 3, &[3]), 1);
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    nodes.rig.lab.kill_daemon(Daemon::Northbound).unwrap();
    let new = nodes.rig.lab.add_peer_node(2).unwrap();
    nodes.manifests.put(&new).unwrap();
    nodes.rig.wait_until_status("the new node", |status| {
        let is_down = status["databases"]["OVN_Northbound"]["connected"] == false;
        is_down && status["nodes"]["source"]["nodes"]["known"] == 3
    });
    for address in new.addresses() {
        nodes.rig.ping(Network(3), address);
        nodes.rig.wait_until_known_to_all(address);
    }
    nodes.rig.lab.start_daemon(Daemon::Northbound).unwrap();
    nodes.peers.push(new);
    nodes.wait_for_static_rows();
}

fn change_mac(nodes: &mut Nodes, peer: u8, last: u8) {
    let changed = &mut nodes.peers[usize::from(peer)];
    changed
        .set_mac(Mac([0x02, 0xee, 0, 0, peer, last]))
        .unwrap();
    nodes.manifests.put(changed).unwrap();
}
