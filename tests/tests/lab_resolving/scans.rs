//! Tests `--scan-limit`, which stops a tenant that is scanning the network from exhausting the ARP
//! request meter shared by all routers.
//!
//! A limit gives the tenant's router its own control plane protection policy (a `Copp` row), which
//! maps each protocol to a meter.

use std::{net::Ipv4Addr, sync::mpsc::channel, thread};

use neighsteer_tests::{
    control_plane,
    lab::{Daemon, GATEWAY_IPV4, GATEWAY_IPV6, Lab, Network, OvnVersion, wait_until},
};
use serde_json::{Value, json};

use crate::rig::{PING_TIMEOUT, Rig, STEER, TIMEOUT, eventually};

/// Packets per second.
const SLOW_SCAN_RATE: u32 = 200;

/// Runs one operation, and returns the rows that it selected, if any.
fn transact_northbound(lab: &Lab, operation: Value) -> Value {
    let results = lab.with_database(Daemon::Northbound, |northbound| {
        northbound.transact(vec![operation])
    });
    results.unwrap()[0]["rows"].take()
}

/// The northbound rows affected by a scan limit.
#[derive(Debug, PartialEq)]
struct PolicyRows {
    routers: Vec<Value>,
    copps: Vec<Value>,
    meters: Vec<Value>,
    meter_bands: Vec<Value>,
}

/// Returns the entries of a policy's `meters` map, which OVSDB encodes as
/// `["map", [[protocol, meter], ...]]`.
fn protocol_meter_pairs(policy: &Value) -> &[Value] {
    policy["meters"][1].as_array().unwrap()
}

fn policy_rows(lab: &Lab) -> PolicyRows {
    let sorted_rows = |table: &str, column: &str| {
        let select =
            json!({"op": "select", "table": table, "where": [], "columns": ["_uuid", column]});
        let mut rows: Vec<Value> =
            serde_json::from_value(transact_northbound(lab, select)).unwrap();
        rows.sort_by_key(Value::to_string);
        rows
    };
    PolicyRows {
        routers: sorted_rows("Logical_Router", "copp"),
        copps: sorted_rows("Copp", "meters"),
        meters: sorted_rows("Meter", "name"),
        meter_bands: sorted_rows("Meter_Band", "rate"),
    }
}

pub fn scanning_tenant_is_limited_so_others_can_resolve(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .meter(false)
            .udns(2)
            .pods_on_networks([1, 2]),
    );
    let lab = &rig.lab;
    // The lab started without a policy, so this adds the only one.
    control_plane::set_rate_limit(lab, neighsteer_tests::lab::COPP_RATE).unwrap();
    let before = policy_rows(lab);

    let agent =
        rig.steering_agent_with(&[&STEER[..], &["--scan-limit", "--check-interval=1"]].concat());
    thread::scope(|scope| {
        let (_stop_on_drop, stopped) = channel();
        scope.spawn(move || control_plane::scan(lab, &stopped).unwrap());
        rig.wait_until_status("the scanning router to be limited", |status| {
            status["limited_routers"] == json!([Network(1).gateway_router()])
        });
        lab.sync_datapath().unwrap();
        for host_number in 1..=10 {
            // Wait for the scan's next request before each ping, so that the pings stay within the
            // shared meters. The status counts requests as "questions".
            let request_count =
                |status: &Value| status["mirror"]["br-ex"]["counters"]["questions"].as_u64();
            let earlier_count = request_count(&rig.status());
            rig.wait_until_status("the scan's next request", |status| {
                request_count(status) > earlier_count
            });
            let host = Ipv4Addr::new(172, 18, 7, host_number).into();
            lab.add_external_host(host).unwrap();
            let answer = lab.ping(Network(2), host, PING_TIMEOUT).unwrap();
            let meters = || lab.ofctl_on("br-int", &["-OOpenFlow15", "meter-stats"], &[]);
            assert!(answer.is_some(), "no reply from {host}: {:?}", meters());
        }
    });

    // The limit must be restored after OVN-Kubernetes rewrites its routers or an operator deletes
    // our rows.
    let original_policy = json!({"copp": before.copps[0]["_uuid"]});
    let only_our_rows = json!([["external_ids", "!=", ["map", []]]]);
    let mut limited = policy_rows(lab);
    for disturbance in [
        json!({"op": "update", "table": "Logical_Router", "where": [], "row": original_policy}),
        json!({"op": "delete", "table": "Copp", "where": only_our_rows}),
        json!({"op": "delete", "table": "Meter", "where": only_our_rows}),
    ] {
        transact_northbound(lab, disturbance);
        let recreated = wait_until(TIMEOUT, "the limit to be restored", || {
            let current = policy_rows(lab).copps;
            // Expect the original policy and a new version of ours.
            let is_recreated = current.len() == 2 && current != limited.copps;
            if is_recreated {
                Ok(policy_rows(lab))
            } else {
                Err(format!("{current:?}"))
            }
        });
        limited = recreated.unwrap();
        assert_ne!(limited.routers, before.routers);
        let keeps_arp_meter =
            |policy: &Value| protocol_meter_pairs(policy)[0] == json!(["arp", "arp"]);
        assert!(limited.copps.iter().all(keeps_arp_meter), "{limited:?}");
    }

    // Both commands report the limit, but only the real cleanup removes it.
    drop(agent);
    for (command, expected) in [
        (&["cleanup", "--dry-run"][..], limited),
        (&["cleanup"], before),
    ] {
        let output = rig.run(command);
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("scan limits deleted: 1"), "{output:?}");
        assert_eq!(policy_rows(lab), expected);
    }
}

pub fn limited_router_can_still_reach_both_gateways(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .meter(false)
            .udns(2)
            .pods_on_networks([1]),
    );
    let lab = &rig.lab;
    // The lab started without a policy, so this adds the only one.
    control_plane::set_rate_limit(lab, neighsteer_tests::lab::COPP_RATE).unwrap();
    let before = policy_rows(lab);
    let mut command = rig.command(&[&["agent"], &STEER[..]].concat());
    command.env("NEIGHSTEER_SCAN_LIMIT", "true");

    let agent = lab.start_agent(command).unwrap();
    thread::scope(|scope| {
        let (_stop_on_drop, stopped) = channel();
        // Scan slowly. At 10,000 packets per second the lab's switch drops this pod's pings whether
        // or not its router has a binding for the gateway.
        scope.spawn(move || control_plane::scan_at_rate(lab, SLOW_SCAN_RATE, &stopped).unwrap());
        rig.wait_until_status("the scanning router to be limited", |status| {
            status["limited_routers"] == json!([Network(1).gateway_router()])
        });
        lab.sync_datapath().unwrap();
        for _ in 0..2 {
            // Simulate ageing, which also deletes the source's rows.
            lab.clear_mac_bindings().unwrap();
            eventually("the limited router's gateway binding", || {
                let rows = lab.mac_bindings(GATEWAY_IPV4.into()).unwrap();
                let has_row = rows
                    .iter()
                    .any(|row| row.logical_port == Network(1).external_port());
                if has_row {
                    Ok(())
                } else {
                    Err(format!("{rows:?}"))
                }
            });
            lab.sync_datapath().unwrap();
            for gateway in [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()] {
                let answer = lab.ping(Network(1), gateway, PING_TIMEOUT).unwrap();
                assert!(answer.is_some(), "no reply from {gateway}");
            }
        }
    });
    let limited = policy_rows(lab).copps;
    let protocols = |policy: &Value| {
        protocol_meter_pairs(policy)
            .iter()
            .map(|pair| pair[0].clone())
            .collect::<Vec<_>>()
    };
    // Our policy and the original, in either order, must meter the same protocols.
    let [first, second] = &*limited else {
        panic!("{limited:?}");
    };
    assert_eq!(protocols(first), protocols(second));

    // An observing agent removes the leftover limit. A second one has nothing to remove and must
    // not start a transaction.
    drop(agent);
    let observer = rig.agent(&[]);
    eventually("the original policies to be restored", || {
        let current = policy_rows(lab);
        if current == before {
            Ok(())
        } else {
            Err(format!("{current:?}"))
        }
    });
    drop(observer);
    lab.sync().unwrap();
    lab.appctl(Daemon::Northbound, &["vlog/set", "jsonrpc:file:dbg"])
        .unwrap();
    let mut observer = rig.agent(&[]);
    let log = || lab.daemon_log(Daemon::Northbound).unwrap();
    rig.wait_until_status("the observer to look for leftover limits", |status| {
        let meter_monitor_request = r#""Meter":[{"#;
        status["settled"] == true && log().contains(meter_monitor_request)
    });
    observer.terminate(TIMEOUT).unwrap();
    assert!(!log().contains(r#"method="transact""#), "{}", log());
}
