//! Basic neighbour resolution scenarios. Also re-exports the scenarios from the other modules so
//! that `on_both_versions!` can find them in one place.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::arp_announcement,
    lab::{GATEWAY_IPV4, Lab, Network, OvnVersion},
};
use nix::sys::signal::Signal;

use crate::rig::{Rig, eventually};
pub use crate::{
    corrections::*, known_neighbours::*, redirects::*, relay::*, resolver::*, scans::*, versions::*,
};

/// Agent flags that copy a binding only to the followers that request the address.
pub const MIRROR_ON_DEMAND: [&str; 4] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
    "--mirror",
    "asked",
];

pub const HOSTS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(172, 18, 7, 7)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, 7)),
];

pub fn followers_only_learn_hosts_they_contact(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(4)
            .pods_on_networks([2, 4]),
    );
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    let [first_host, second_host] = HOSTS;
    for host in HOSTS {
        rig.lab.add_external_host(host).unwrap();
    }

    rig.ping(Network(4), first_host);
    // Only networks 0 (the source) and 4 get a binding.
    rig.wait_for_bindings_on_networks(first_host, &[0, 4]);
    // The source has a row for the first host by now.
    rig.ping(Network(2), first_host);
    rig.wait_for_bindings_on_networks(first_host, &[0, 2, 4]);
    rig.ping(Network(4), second_host);
    rig.wait_for_bindings_on_networks(second_host, &[0, 4]);

    // Each of the three pings caused one request, which the mirror answered with a row.
    let mirror = rig.wait_for_status("the mirror to answer three requests", |status| {
        let mirror = &status["mirror"]["br-ex"];
        let answered_requests = &mirror["counters"]["answer"]["count"];
        if *answered_requests == 3 {
            Some(mirror.clone())
        } else {
            None
        }
    });
    // Only the followers that requested an address receive its row.
    assert_eq!(mirror["recipients"], "askers", "{mirror}");
    let request_count = &mirror["counters"]["questions"];
    assert_eq!(*request_count, 3, "{mirror}");

    rig.wait_for_bindings_on_networks(second_host, &[0, 4]);
    let state_directory = rig.lab.state_directory().display().to_string();
    let bindings = rig.run(&["bindings", "--state-dir", &state_directory]);
    assert_eq!(bindings.status.code(), Some(0), "{bindings:?}");
}

pub fn gateway_binding_and_mac_change_reach_all_routers(version: OvnVersion) {
    const NEW_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 9]);
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(3)
            .pods_on_networks([2]),
    );
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    let gateway = GATEWAY_IPV4.into();
    rig.ping(Network(2), gateway);
    // A next hop is mirrored to all routers.
    rig.wait_for_bindings_on_networks(gateway, &[0, 1, 2, 3]);
    rig.lab
        .send_from_outside(&[arp_announcement(NEW_MAC, GATEWAY_IPV4)], Duration::ZERO)
        .unwrap();
    eventually("the new MAC on all routers", || {
        let macs = rig.wait_for_bindings_on_networks(gateway, &[0, 1, 2, 3]);
        let all_updated = macs.iter().all(|mac| *mac == NEW_MAC.to_string());
        if all_updated {
            Ok(())
        } else {
            Err(macs.join(", "))
        }
    });
}

/// The learn flows match a follower's request and install a flow that relays the reply to it. This
/// test deletes them, as ovnkube-node's `replace-flows` does.
pub fn resolution_recovers_after_learn_flows_are_restored(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(3)
            .pods_on_networks([2]),
    );
    let agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    rig.lab.sync().unwrap();
    let signal = |signal| agent.signal(signal).unwrap();

    for host in HOSTS {
        rig.lab.add_external_host(host).unwrap();
        // Freeze the agent so that it cannot restore the flows yet.
        signal(Signal::SIGSTOP);
        let ours = format!("cookie={}/-1", crate::rig::COOKIE);
        for request in ["arp_op=1,arp", "icmp6,icmp_type=135"] {
            let flows = format!("{ours},{request}");
            rig.lab
                .ofctl_on("br-ex", &["del-flows"], &[&flows])
                .unwrap();
        }
        let reply = rig.lab.ping(Network(2), host, Duration::from_secs(1));
        assert_eq!(
            reply.unwrap(),
            None,
            "the ping should fail while no flow relays the reply"
        );
        signal(Signal::SIGCONT);
        // Every ping triggers a new request.
        eventually("a ping to succeed", || {
            rig.lab
                .ping(Network(2), host, Duration::from_secs(1))
                .unwrap()
                .ok_or("no reply")
        });
    }
}
