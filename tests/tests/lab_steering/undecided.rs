//! Tests that steering starts without spreading the source's MAC over rows that disagree with it.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{arp_announcement, unsolicited_advertisement},
    lab::{BRIDGE, Network},
};

use crate::rig::{Rig, eventually, now_ms};

const VIP: Ipv4Addr = Ipv4Addr::new(172, 18, 7, 7);
const VIP6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, 7);
const OLD_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 1]);
const NEW_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);

/// Returns the MAC that each network's router has for `ip`.
fn macs(rig: &Rig, ip: IpAddr) -> Vec<Option<Mac>> {
    let rows = rig.lab.mac_bindings(ip).unwrap();
    let mac = |network: Network| {
        let port = network.external_port();
        let row = rows.iter().find(|row| row.logical_port == port)?;
        Some(row.mac.parse().unwrap())
    };
    rig.lab.networks().map(mac).collect()
}

#[test]
fn rows_that_disagree_at_the_start_stay_until_an_announcement() {
    let rig = Rig::with_udns(3).mirroring_to_all();
    let announcements = [
        (VIP.into(), arp_announcement(NEW_MAC, VIP)),
        (VIP6.into(), unsolicited_advertisement(NEW_MAC, VIP6)),
    ];
    // The source and the first follower have missed a failover, and the last one has no row.
    let before = [Some(OLD_MAC), Some(OLD_MAC), Some(NEW_MAC), None];
    for ip in [IpAddr::from(VIP), VIP6.into()] {
        for (network, mac) in rig.lab.networks().zip(before.into_iter().flatten()) {
            rig.lab
                .insert_mac_binding(network, &ip.to_string(), &mac.to_string(), now_ms())
                .unwrap();
        }
    }
    rig.lab.sync().unwrap();

    let _agent = rig.steering_agent_with(&["--steer", "--heal=false"]);
    rig.wait_for_lease();
    rig.wait_until_status("the mirror to have nothing left to write", |status| {
        let mirror = &status["mirror"][BRIDGE];
        let mut lanes = mirror["queued"].as_object().unwrap().values();
        status["mirror_lock"] == "held" && mirror["in_flight"] == 0 && lanes.all(|rows| rows == 0)
    });

    for (ip, announcement) in announcements {
        assert_eq!(macs(&rig, ip), before, "{ip}");
        rig.lab
            .send_from_outside(&[announcement], Duration::ZERO)
            .unwrap();
        eventually("the announced MAC on every router", || {
            let macs = macs(&rig, ip);
            (macs == [Some(NEW_MAC); 4])
                .then_some(())
                .ok_or(format!("{macs:?}"))
        });
    }
}
