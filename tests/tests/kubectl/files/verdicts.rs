//! Tests how the gateway mode, the IP families and the other nodes affect the verdict from
//! `check --from`.
//!
//! In the sample, worker-1 is healthy, worker-2 has routers with a stale gateway MAC, and worker-3
//! is over Open vSwitch's resubmit limit. An expected table row such as `worker-1 br-ex 5 nothing`
//! starts with the node, the bridge, the number of networks and the recommended action. The next
//! columns show how many addresses can move at once, the resubmits, and how many more networks fit.

use std::fs;

use flate2::read::GzDecoder;
use neighsteer_tests::exit_code::{EXIT_FAULT, EXIT_OK};
use serde_json::json;

use super::{WORKER_1, WORKER_2, Workdir, ovsdb_record};
use crate::plugin::PluginOutput;

#[test]
fn meter_only_affects_egress_ips_in_local_gateway_mode() {
    let workdir = Workdir::new();
    let unify_gateway_mac = ("02:aa:00:00:00:02", "02:42:ac:12:00:01");
    workdir.copy_edited_databases(WORKER_2, "nodes", &[unify_gateway_mac]);
    // A source route like this one marks the node as using local gateway mode.
    let route = json!({"ip_prefix": "10.244.0.0/24", "nexthop": "10.244.0.2", "policy": "src-ip"});
    let rows =
        json!({"Logical_Router_Static_Route": {"00000000-0000-0000-0000-000000000001": route}});
    workdir.write(
        "nodes/a_nbdb",
        workdir.read_database(WORKER_2, "nb") + &ovsdb_record(&rows.to_string()),
    );
    workdir.check_from("nodes").expect(
        EXIT_OK,
        &[
            "worker-2 br-ex 46 heal",
            "only EgressIP and external gateway traffic",
        ],
    );
    let report = workdir.check_from("nodes -o json").json().to_string();
    assert!(
        !report.contains("old MAC") && !report.contains("request for the node"),
        "{report}"
    );
}

#[test]
fn arp_meter_does_not_apply_to_ipv6_only_node() {
    let workdir = Workdir::new();
    let low_rate = (r#""rate":25"#, r#""rate":2"#);
    workdir.copy_edited_databases(WORKER_1, "dual", &[low_rate]);
    workdir
        .check_from("dual")
        .expect(EXIT_FAULT, &["worker-1 br-ex 5 steer"]);
    workdir.copy_edited_databases(
        WORKER_1,
        "ipv6",
        &[low_rate, ("172.18.0.3/16", "fd00:9::3/64")],
    );
    workdir
        .check_from("ipv6")
        .expect(EXIT_OK, &["worker-1 br-ex 5 nothing -"]);
}

#[test]
fn gateway_mac_mismatch_only_warns_within_subnet() {
    let workdir = Workdir::new();
    let rename = ("worker-1", "worker-4");
    let other_gateway_mac = ("02:aa:04:0e:00:01", "02:aa:00:00:00:02");
    let other_subnet = ("172.18.0.3/16", "172.18.0.3/24");
    workdir.copy_databases(WORKER_1, "nodes/1");
    workdir.copy_edited_databases(WORKER_1, "nodes/4", &[rename, other_gateway_mac]);
    workdir.check_from("nodes").expect(
        EXIT_OK,
        &[
            "worker-1, worker-4: nodes disagree on the next hop 172.18.0.1",
            "load sharing",
        ],
    );
    workdir.copy_edited_databases(
        WORKER_1,
        "nodes/4",
        &[rename, other_gateway_mac, other_subnet],
    );
    assert_eq!(
        workdir.check_from("nodes -o json").json()["nodes"]["worker-4"]["warnings"],
        json!([])
    );
}

#[test]
fn explanations_are_grouped_despite_different_numbers() {
    let workdir = Workdir::new();
    for rate in 1..=30 {
        let node = format!("node-{rate}");
        let rate_field = format!(r#""rate":{rate}"#);
        workdir.copy_edited_databases(
            WORKER_1,
            &format!("nodes/{node}"),
            &[("worker-1", &node), (r#""rate":25"#, &rate_field)],
        );
    }
    let output = workdir
        .command(super::binary(), "check --from nodes")
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    // The table has a header and one row for each node.
    let table_lines = 1 + 30;
    let max_other_lines = 12;
    assert!(
        (table_lines..=table_lines + max_other_lines).contains(&text.lines().count()),
        "{text}"
    );
}

#[test]
fn bundle_without_meter_assumes_default_rate() {
    let workdir = Workdir::new();
    let dir = workdir.dir.path().join("nodes");
    let tarball = include_bytes!("../../bundles/format-1.tar.gz");
    tar::Archive::new(GzDecoder::new(&tarball[..]))
        .unpack(&dir)
        .unwrap();
    let bundle = fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    // Replace the recorded flows, so that the bridge is no longer steered.
    fs::write(
        bundle.join("switch/br-ex.flows"),
        "priority=0 actions=NORMAL\n",
    )
    .unwrap();
    workdir.check_from("nodes").expect(
        EXIT_OK,
        &["worker-7 br-ex 3 nothing 8 ~195 22", "rate is assumed"],
    );
    let mut audit = workdir.command(
        neighsteer_tests::lab::binary().unwrap(),
        "audit --from nodes",
    );
    PluginOutput::from(audit.output().unwrap())
        .expect(EXIT_FAULT, &["25 packets a second (assuming"]);
}
