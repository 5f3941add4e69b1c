//! Tests the agent in DPU mode, with a veth pair as the host's representor. This test also runs on
//! Linux 5.10 and on arm64.

use std::time::Duration;

use neighsteer_tests::{
    healing::{OTHER_MAC, assert_recovered, set_gateway_mac},
    lab::{AgentProcess, BRIDGE, GATEWAY_IPV4, Lab, Network, Release},
    rig::{Rig, TIMEOUT, packets},
    stale_macs::{Kind, Stream},
    tools::run_checked,
    vm,
};
use serde_json::json;

const REPRESENTOR: &str = "pf0hpf";

/// Starts an agent with the chart's capabilities and its settings for DPUs.
fn start_agent(rig: &Rig) -> AgentProcess {
    let capabilities = ["bpf", "net_admin", "net_raw", "perfmon"].map(str::to_owned);
    let flags = [
        "--steer",
        "--mode=dpu",
        "--next-hop-probe-interval=2s",
        &format!("--sysfs={}", rig.lab.sysfs().display()),
        &format!("--bpffs={}", rig.bpffs().display()),
    ];
    let agent = rig
        .lab
        .agent_with_capabilities(&capabilities, flags)
        .unwrap();
    rig.wait_until_status("a healthy agent that steers and heals", |status| {
        status["groups"][0]["host"] == REPRESENTOR
            && status["healing"][BRIDGE]["state"] == "active"
            && status["settled"] == true
            && status["problems"] == json!([])
    });
    rig.wait_for_lookup(BRIDGE, "active");
    agent
}

#[track_caller]
fn assert_host_resolves_gateway(lab: &Lab) {
    lab.sync_datapath().unwrap();
    let host = lab.host_netns();
    host.ip("neigh flush all\n").unwrap();
    run_checked(
        host.command("ping")
            .args(["-c1", "-W10", &GATEWAY_IPV4.to_string()]),
    );
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn dpu_counts_steers_mirrors_and_heals() {
    if vm::skip_outside_vm() {
        return;
    }
    let builder = Lab::builder()
        .kernel_datapath()
        .release(Release::V1_3)
        .ipv6(false);
    let rig = Rig::new(builder.run_manager(false).udns(2).pods_on_networks([1]));
    let lab = &rig.lab;
    lab.become_dpu(REPRESENTOR).unwrap();
    // On a DPU, ovnkube-node's flows and FDB entry name the representor.
    lab.add_static_fdb_entry_to(REPRESENTOR).unwrap();
    let port = lab.ofport(REPRESENTOR).unwrap().to_string();
    let flows = lab.manager_flows().unwrap().replace("LOCAL", &port);
    let _manager = lab.spawn_manager(flows, Duration::from_secs(15)).unwrap();

    let mut agent = start_agent(&rig);
    assert!(!rig.our_flows().is_empty());
    assert_host_resolves_gateway(lab);
    assert!(packets(&rig, "arp-reply", "steer-arp") > 0);

    let gateway = GATEWAY_IPV4.into();
    rig.ping(Network(1), gateway);
    // Network 2 has no pod, so its row comes from the mirror.
    rig.wait_until_known_to_all(gateway);

    let pod = lab.pod_netns(Network(1));
    let stream = Stream::start(&pod, lab.external_netns(), gateway, Kind::Queries).unwrap();
    stream.wait_for_exchanges(2).unwrap();
    assert_recovered(&rig, &[stream], set_gateway_mac(&rig, OTHER_MAC));
    rig.wait_until_status("the repair to be reported", |status| {
        status["healing"][BRIDGE]["neighbor_repairs"] == 1
    });

    assert!(agent.terminate(TIMEOUT).unwrap().success());
    assert_eq!(lab.static_fdb_entry().unwrap(), Some(port));
    assert_host_resolves_gateway(lab);
}
