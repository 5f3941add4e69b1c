//! Tests how the gateway mode, the IP families and the other nodes affect the verdict from
//! `check --from`.

use std::fs;

use flate2::read::GzDecoder;
use serde_json::json;

use super::{Case, WORKER_1, WORKER_2, record};
use crate::plugin::PluginOutput;

#[test]
fn meter_only_affects_egress_ips_in_local_gateway_mode() {
    let case = Case::new();
    case.copy(WORKER_2, "n", &[("02:aa:00:00:00:02", "02:42:ac:12:00:01")]);
    let route = json!({"ip_prefix": "10.244.0.0/24", "nexthop": "10.244.0.2", "policy": "src-ip"});
    let rows =
        json!({"Logical_Router_Static_Route": {"00000000-0000-0000-0000-000000000001": route}});
    case.write(
        "n/a_nbdb",
        case.read(WORKER_2, "nb") + &record(&rows.to_string()),
    );
    case.check("n").expect(
        0,
        &[
            "worker-2 br-ex 46 heal",
            "only EgressIP and external gateway traffic",
        ],
    );
    let report = case.check("n -o json").json().to_string();
    assert!(
        !report.contains("old MAC") && !report.contains("request for the node"),
        "{report}"
    );
}

#[test]
fn arp_meter_does_not_apply_to_ipv6_only_node() {
    let case = Case::new();
    let low_rate = (r#""rate":25"#, r#""rate":2"#);
    case.copy(WORKER_1, "dual", &[low_rate]);
    case.check("dual").expect(1, &["worker-1 br-ex 5 steer"]);
    case.copy(
        WORKER_1,
        "ipv6",
        &[low_rate, ("172.18.0.3/16", "fd00:9::3/64")],
    );
    case.check("ipv6")
        .expect(0, &["worker-1 br-ex 5 nothing -"]);
}

#[test]
fn gateway_mac_mismatch_only_warns_within_subnet() {
    let case = Case::new();
    let changes = [
        ("worker-1", "worker-4"),
        ("02:aa:04:0e:00:01", "02:aa:00:00:00:02"),
        ("172.18.0.3/16", "172.18.0.3/24"),
    ];
    case.copy(WORKER_1, "n/1", &[]);
    case.copy(WORKER_1, "n/4", &changes[..2]);
    case.check("n").expect(
        0,
        &[
            "worker-1, worker-4: nodes disagree on the next hop 172.18.0.1",
            "load sharing",
        ],
    );
    case.copy(WORKER_1, "n/4", &changes);
    assert_eq!(
        case.check("n -o json").json()["nodes"]["worker-4"]["warnings"],
        json!([])
    );
}

#[test]
fn explanations_are_grouped_despite_different_numbers() {
    let case = Case::new();
    for rate in 1..=30 {
        let node = format!("node-{rate}");
        let rate = format!(r#""rate":{rate}"#);
        case.copy(
            WORKER_1,
            &format!("n/{node}"),
            &[("worker-1", &node), (r#""rate":25"#, &rate)],
        );
    }
    let output = case
        .command(super::binary(), "check --from n")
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
    let case = Case::new();
    let dir = case.dir.path().join("n");
    let tarball = include_bytes!("../../bundles/format-1.tar.gz");
    tar::Archive::new(GzDecoder::new(&tarball[..]))
        .unpack(&dir)
        .unwrap();
    let bundle = fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    fs::write(
        bundle.join("switch/br-ex.flows"),
        "priority=0 actions=NORMAL\n",
    )
    .unwrap();
    case.check("n").expect(
        0,
        &["worker-7 br-ex 3 nothing 8 ~195 22", "rate is assumed"],
    );
    let mut audit = case.command(neighsteer_tests::lab::binary().unwrap(), "audit --from n");
    PluginOutput::from(audit.output().unwrap()).expect(1, &["25 packets a second (assumed"]);
}
