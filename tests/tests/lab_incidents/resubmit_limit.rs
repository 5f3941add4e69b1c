//! Tests that the agent reports a bridge that is near or over the resubmit limit of Open vSwitch.

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    lab::{BRIDGE, Daemon, FlowSet, Lab, Release, wait_until},
};

use crate::{
    HTTP,
    alerts::assert_alert_fires,
    faults::Mode,
    node_checks::{assert_prints, start_v1_3_node, status},
    open_incidents,
    rig::{Rig, TIMEOUT},
};

#[test]
fn crowded_localnet_is_reported_per_vlan() {
    let (mut rig, _agent) = start_v1_3_node(Mode::Steering);
    for (vlan, key) in [
        (Some(200), "lookup-limit localnet on VLAN 200"),
        (None, "lookup-limit localnet"),
    ] {
        let network = rig
            .lab
            .add_localnet_with_ports(300, vlan)
            .unwrap()
            .network();
        let expected = format!(
            "localnet networks {}",
            network.trim_start_matches("cluster_udn_")
        );
        wait_until(TIMEOUT * 3, key, || {
            if open_incidents(&rig).contains(&key.to_owned()) {
                Ok(())
            } else {
                let (_, text) = status(&rig);
                Err(text)
            }
        })
        .unwrap();
        let (_, text) = status(&rig);
        assert!(
            text.contains(&expected) && text.contains("steering does not fix"),
            "{text}"
        );
        assert_prints(&rig, &["audit"], EXIT_FAULT, &expected);
        assert_prints(
            &rig,
            &["audit"],
            EXIT_FAULT,
            "4096 resubmits; steering does not fix",
        );
    }
    assert_alert_fires(&rig, "NeighsteerNodeAtRisk", "cause='lookup-limit'");
}

#[test]
fn warning_precedes_resubmit_limit() {
    let mut rig = Rig::new(Lab::builder().release(Release::V1_3).udns(5));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let _agent = rig.agent(&["--http", HTTP]);
    let networks_left = rig.wait_for_status("the number of networks that still fit", |status| {
        status["resubmits"][BRIDGE]["networks_left"].as_u64()
    });
    let (_, text) = status(&rig);
    assert!(!text.contains("near the resubmit limit"));

    // UDNs 1 to 5 exist. Add 90% of the networks that still fit.
    for id in 6..6 + u16::try_from(networks_left * 9 / 10).unwrap() {
        rig.lab.add_udn(id).unwrap();
    }
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_until(TIMEOUT * 3, "`status` to succeed with a warning", || {
        let (is_healthy, text) = status(&rig);
        if is_healthy && text.contains("warning: bridge br-ex is near the resubmit limit") {
            Ok(())
        } else {
            Err(text)
        }
    })
    .unwrap();
    assert_alert_fires(&rig, "NeighsteerNearResubmitLimit", "bridge='br-ex'");
    assert_prints(&rig, &["doctor"], EXIT_OK, "turn steering on");
}

#[test]
fn observer_traces_a_large_fan_out_only_after_a_change() {
    const ROUTERS: u64 = 51;
    /// A round traces two replies to the source, and one to each of up to eight followers.
    const TRACES_PER_ROUND: usize = 2 + 8;
    let rig = Rig::new(Lab::builder().release(Release::V1_3).udns(50));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let log_requests = ["vlog/set", "unixctl:file:dbg"];
    rig.lab.appctl(Daemon::Vswitchd, &log_requests).unwrap();
    let _agent = rig.agent(&[]);
    let used = |status: &serde_json::Value| status["resubmits"][BRIDGE]["used"].as_u64();
    rig.wait_for_status("the first traces", used);

    wait_until(TIMEOUT * 4, "a round without a fan-out", || {
        let log = rig.lab.daemon_log(Daemon::Vswitchd).unwrap();
        let traces = log.lines().rev();
        let count = traces
            .filter(|line| line.contains("received request ofproto/trace"))
            .take_while(|line| line.contains("\"br-int\""))
            .count();
        if count > TRACES_PER_ROUND {
            Ok(())
        } else {
            Err(format!("only the last {count} traces began on br-int"))
        }
    })
    .unwrap();

    // Like a new OVN, this flow makes each router's copy more expensive, and nothing announces it.
    let expected = used(&rig.status()).map(|before| before + ROUTERS);
    let flow = "priority=999,reg7=0,actions=load:1->NXM_NX_REG7[],resubmit(,0)";
    rig.lab.ofctl_on("br-int", &["add-flow"], &[flow]).unwrap();
    wait_until(TIMEOUT * 4, "one more resubmit for each router", || {
        let used = used(&rig.status());
        if used >= expected {
            Ok(())
        } else {
            Err(format!("{used:?} instead of {expected:?}"))
        }
    })
    .unwrap();
}

#[test]
fn pause_says_how_many_networks_it_cuts_off() {
    let rig = Rig::with_udns(70);
    let _agent = rig.steering_agent();
    let output = rig.query(&["pause"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("about 8 networks"), "{text}");
}
