//! Tests that a DPU heals its gateway, although no eBPF program sees its traffic.

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    healing::{MAX_OUTAGE, OTHER_MAC, set_gateway_mac, status},
    lab::{BRIDGE, GATEWAY_IPV4, GATEWAY_MAC, Network},
    rig::now_ms,
};

use super::support::{dpu_with_udns, start_dpu_agent, wait_until_steered};
use crate::rig::{Rig, eventually};

const REPRESENTOR: &str = "pf0hpf";
/// The DPU's own tunnel endpoint, which lies in the subnet of the host and the gateway.
const VTEP: &str = "172.18.0.2/16";

fn wait_until_all_routers_have(rig: &Rig, mac: Mac) {
    eventually(format_args!("all routers to have {mac}"), || {
        let rows = rig.lab.mac_bindings(GATEWAY_IPV4.into()).unwrap();
        if rows.len() == 3 && rows.iter().all(|row| row.mac == mac.to_string()) {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    });
}

#[test]
fn gateway_heals_in_five_seconds_and_vtep_is_not_announced() {
    let rig = dpu_with_udns(2, REPRESENTOR);
    let add_vtep = format!("addr replace {VTEP} dev {BRIDGE}\n");
    rig.lab.node_netns().ip(&add_vtep).unwrap();
    let flags = ["--steer", "--datapath=none", "--next-hop-probe-interval=2s"];
    let _agent = start_dpu_agent(&rig, &flags);
    wait_until_steered(&rig, REPRESENTOR);
    let (ip, mac) = (GATEWAY_IPV4.to_string(), GATEWAY_MAC.to_string());
    rig.lab
        .insert_mac_binding(Network::DEFAULT, &ip, &mac, now_ms())
        .unwrap();
    wait_until_all_routers_have(&rig, GATEWAY_MAC);

    let fault_time = set_gateway_mac(&rig, OTHER_MAC);
    wait_until_all_routers_have(&rig, OTHER_MAC);
    assert!(
        fault_time.elapsed() < MAX_OUTAGE,
        "{:?}",
        fault_time.elapsed()
    );
    let status = eventually("the repair to be reported", || match status(&rig) {
        status if status["neighbor_repairs"] == 1 => Ok(status),
        status => Err(status),
    });
    assert_eq!(status["state"], "active");
    assert_eq!(status["announcements"], 0);
}
