//! Tests how a running agent installs, restores and removes its steering state on the bridge:
//! OpenFlow flows, no-flood port flags and the static FDB entry.
//!
//! The *source* is the default network's gateway router, and the *followers* are the UDNs' routers.

use std::time::Duration;

use neighsteer_tests::{
    frames::neighbor_advertisement,
    lab::{BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV6, GATEWAY_MAC, Lab, NODE_IPV6, Network},
};

use crate::rig::{
    FLOW_COUNT, Rig, STEER, STEER_PERMANENTLY, eventually, gateway_reply, has_agent_cookie,
};

fn advertisement() -> Vec<u8> {
    neighbor_advertisement(GATEWAY_MAC, GATEWAY_IPV6, BRIDGE_MAC, NODE_IPV6)
}

fn follower_patches(lab: &Lab) -> Vec<String> {
    let mut ports: Vec<String> = lab.udns().map(Network::patch_port).collect();
    ports.sort();
    ports
}

fn sorted_no_flood_ports(lab: &Lab) -> Vec<String> {
    let mut ports = lab.no_flood_ports().unwrap();
    ports.sort();
    ports
}

#[test]
fn steered_frames_reach_only_source_and_host_at_any_scale() {
    let steering_priority = 52;
    let count_lookups = |udns| {
        let rig = Rig::with_udns(udns);
        let _agent = rig.steering_agent();
        [gateway_reply(), advertisement()].map(|frame| {
            let trace = rig.lab.trace(&rig.lab.uplink(), &frame).unwrap();
            assert_eq!(trace.priority(), Some(steering_priority), "{}", trace.raw);
            assert_eq!(trace.br_int_copies, 1, "{}", trace.raw);
            let to_source = format!("output:\"{}\"", Network::DEFAULT.patch_port());
            assert!(trace.raw.contains(&to_source), "{}", trace.raw);
            assert!(
                trace.outputs_to("br-ex"),
                "the frame should also reach the host: {}",
                trace.datapath_actions
            );
            trace.lookups
        })
    };

    // The number of flow table lookups per frame must not grow with the number of networks.
    let with_one_udn = count_lookups(1);
    let with_six_udns = count_lookups(6);
    for (lookups_with_one, lookups_with_six) in with_one_udn.into_iter().zip(with_six_udns) {
        assert!(
            lookups_with_one.abs_diff(lookups_with_six) <= 2,
            "{with_one_udn:?} lookups with one UDN, but {with_six_udns:?} with six"
        );
    }
}

#[test]
fn no_flood_is_set_only_on_followers() {
    let rig = Rig::with_udns(3);
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }
    let _agent = rig.steering_agent();
    assert_eq!(sorted_no_flood_ports(&rig.lab), follower_patches(&rig.lab));
    assert!(rig.lab.has_static_fdb_entry().unwrap());
}

#[test]
fn steering_is_restored_after_vswitchd_restart() {
    let mut rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    let _agent = rig.agent(&[&STEER[..], &["--check-interval", "1"]].concat());
    rig.wait_until_status("all flows to be added", |status| {
        status["steering"][0]["flows_added"] == FLOW_COUNT
    });

    rig.lab.restart_daemon(Daemon::Vswitchd).unwrap();
    eventually("ovnkube-node's flows", || rig.lab.set_flows(FlowSet::Base));
    eventually("the flows, port flags and FDB entry to be restored", || {
        // The bridge is briefly unavailable after the restart.
        let Ok(flows) = rig.lab.normalised_flows("br-ex") else {
            return Err("the bridge is unavailable".to_owned());
        };
        let Ok(no_flood_ports) = rig.lab.no_flood_ports() else {
            return Err("the bridge is unavailable".to_owned());
        };
        let flows: Vec<_> = flows
            .into_iter()
            .filter(|flow| has_agent_cookie(flow))
            .collect();
        let has_fdb_entry = rig.lab.has_static_fdb_entry().unwrap_or(false);
        if flows.len() == FLOW_COUNT && no_flood_ports.len() == 2 && has_fdb_entry {
            Ok(())
        } else {
            Err(format!(
                "flows: {flows:?}, no-flood ports: {no_flood_ports:?}, FDB entry: {has_fdb_entry}"
            ))
        }
    });
}

#[test]
fn agent_writes_nothing_on_idle_node() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    let _agent = rig.agent(&[&STEER[..], &["--check-interval", "1"]].concat());
    rig.wait_until_status("all flows to be added", |status| {
        status["steering"][0]["flows_added"] == FLOW_COUNT
    });

    let change_counts = || {
        let status = rig.status();
        let steering = &status["steering"][0];
        let writes = status["mirror"]["br-ex"]["counters"]["transaction"]["count"].clone();
        (
            steering["flows_added"].clone(),
            steering["flags_changed"].clone(),
            steering["fdb_changed"].clone(),
            writes,
        )
    };

    let completed_checks = || rig.status()["steering"][0]["checks"].as_u64().unwrap();
    // The routers' startup announcements are mirrored. After that, nothing needs to be written.
    eventually("two checks that write nothing", || {
        let before = change_counts();
        let checks_before = completed_checks();
        rig.wait_until_status("two more checks", |status| {
            status["steering"][0]["checks"]
                .as_u64()
                .is_some_and(|checks| checks >= checks_before + 2)
        });
        let after = change_counts();
        if after == before {
            Ok(())
        } else {
            Err(format!("the counts changed from {before:?} to {after:?}"))
        }
    });
}

#[test]
fn foreign_flows_are_left_untouched() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    let switch = rig.lab.management_remote("br-ex");
    let foreign = format!(
        "cookie=0xdeff105,table=0,priority=52,in_port=1,dl_dst={BRIDGE_MAC},arp,actions=NORMAL"
    );
    let added = rig
        .lab
        .tool("ovs-ofctl")
        .args(["add-flow", &switch, &foreign])
        .status()
        .unwrap();
    assert!(added.success());

    let before = rig.lab.flows("br-ex").unwrap();
    let _agent = rig.agent(&STEER);
    // The agent stands down (leaves the bridge alone) if another program already steers on it.
    let status = rig.wait_for_status("the agent to stand down", |status| {
        let bridge = &status["steering"][0];
        (bridge["standing_down"] == true).then(|| bridge.clone())
    });
    assert_eq!(
        status["foreign_flows"].as_array().unwrap().len(),
        1,
        "{status}"
    );
    assert_eq!(status["flows_added"], 0, "{status}");
    assert_eq!(rig.lab.flows("br-ex").unwrap(), before);
}

#[test]
fn diff_shows_the_stray_flow_that_keeps_the_agent_from_steering() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    let stray =
        format!("cookie=0xbad,priority=52,in_port=1,dl_dst={BRIDGE_MAC},arp,actions=NORMAL");
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[&stray]).unwrap();
    let _agent = rig.agent(&STEER);
    rig.wait_for_bridge("the agent to stand down", |bridge| {
        bridge["standing_down"] == true
    });

    let diff = rig.query(&["flows", "--diff"]).output().unwrap();
    let text = String::from_utf8_lossy(&diff.stdout);
    assert_eq!(diff.status.code(), Some(1), "{text}");
    assert!(text.contains("\n!cookie=0xbad,"), "{text}");
}

#[test]
fn diff_accepts_the_fan_out_of_an_agent_that_owns_the_bridge_and_does_not_steer() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    rig.remove_ovnkube_flows();
    let _agent = rig.agent(&["--flows=complete"]);
    rig.wait_for_bridge("the fan-out to be installed", |bridge| {
        bridge["converged"] == true && bridge["flows"] != 0
    });

    let diff = rig
        .query(&["flows", "--diff", "--flows=complete"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&diff.stdout);
    assert!(diff.status.success(), "{text}");
    assert!(text.contains("no difference in"), "{text}");
}

#[test]
fn disabling_gate_removes_leftover_steering_and_stops_mirroring() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    rig.remove_ovnkube_flows();
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }
    assert!(!rig.lab.has_static_fdb_entry().unwrap());

    rig.steering_agent_with(&STEER_PERMANENTLY).kill().unwrap();
    assert_eq!(rig.our_flows().len(), FLOW_COUNT);

    let _agent = rig.agent(&[]);
    rig.wait_until_status("steering to converge", |status| {
        status["steering"][0]["converged"] == true
    });
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert_eq!(sorted_no_flood_ports(&rig.lab), Vec::<String>::new());
    assert!(!rig.lab.has_static_fdb_entry().unwrap());

    rig.lab
        .send_from_outside(&[gateway_reply()], Duration::ZERO)
        .unwrap();
    assert_eq!(rig.status()["mirror"], serde_json::json!({}));
}

#[test]
fn routers_still_learn_neighbours_after_agent_dies() {
    let rig = Rig::new(
        Lab::builder()
            .run_manager(false)
            .udns(2)
            .pods_on_networks([2]),
    );
    let mut agent = rig.steering_agent();
    agent.kill().unwrap();
    assert_eq!(
        rig.our_flows().len(),
        FLOW_COUNT,
        "flows should outlive the agent"
    );
    // The lease is a flow that expires unless the agent renews it. Steering ends with it.
    rig.wait_for_lease_removal();
    for host in ["172.18.9.9", "fd00:18::9:9"] {
        let host = host.parse().unwrap();
        rig.lab.add_external_host(host).unwrap();
        let answer = rig.lab.ping(Network(2), host, Duration::from_secs(10));
        assert!(answer.unwrap().is_some(), "{host}");
        rig.wait_for_bindings_on_networks(host, &[0, 2]);
    }
}
