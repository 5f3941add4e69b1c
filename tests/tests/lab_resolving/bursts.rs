//! Tests a UDN's first packets to many new hosts at once, for which the mirror writes the rows.

use neighsteer_tests::{
    bursts::{add_hosts, check_first_contacts, deliver, requested_copies},
    lab::{Builder, GATEWAY_IPV4, Lab, Network, OvnVersion},
};

use crate::rig::{Rig, STEER};

fn builder() -> Builder {
    Lab::builder().version(OvnVersion::newest())
}

#[test]
fn burst_of_new_hosts_loses_no_first_packet() {
    check_first_contacts(builder(), "auto").unwrap();
}

#[test]
fn burst_of_new_hosts_loses_no_first_packet_with_copies_for_all() {
    check_first_contacts(builder(), "all").unwrap();
}

#[test]
fn follower_gets_the_replies_if_the_source_misses_them_or_the_row_limit_is_reached() {
    let rig = Rig::new(builder().udns(2).pods_on_networks([1]));
    let lab = &rig.lab;
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--mirror-neighbours", "5"]].concat());
    rig.wait_for_lease();
    rig.ping(Network(1), GATEWAY_IPV4.into());

    // The source misses the replies, as it does when OVN's meter drops them.
    let source = Network::DEFAULT.localnet_port();
    let port = lab.ofport(&format!("patch-br-int-to-{source}")).unwrap();
    let flow = format!("priority=65000,in_port={port},arp,arp_spa=172.18.30.0/24,actions=drop");
    lab.ofctl_on("br-int", &["add-flow"], &[&flow]).unwrap();
    lab.sync_datapath().unwrap();
    deliver(lab, &[Network(1)], &add_hosts(lab, 30, 5).unwrap()).unwrap();
    assert_eq!(requested_copies(&rig), 0);

    // The follower has five rows now.
    deliver(lab, &[Network(1)], &add_hosts(lab, 31, 8).unwrap()).unwrap();
    assert_eq!(requested_copies(&rig), 0);
}
