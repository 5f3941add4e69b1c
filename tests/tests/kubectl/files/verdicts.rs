//! The verdict of `check --from` depends on the gateway mode, the IP families and the other nodes.

use std::fs;

use flate2::read::GzDecoder;
use serde_json::json;

use super::{Case, WORKER_1, WORKER_2, record};
use crate::plugin::PluginOutput;

#[test]
fn in_local_gateway_mode_only_egress_ips_depend_on_the_meter() {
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
        &["worker-2 br-ex 46 heal", "only traffic of an EgressIP"],
    );
    let report = case.check("n -o json").json().to_string();
    assert!(
        !report.contains("old MAC") && !report.contains("request for the node"),
        "{report}"
    );
}

#[test]
fn the_meter_for_arp_does_not_apply_to_a_node_without_ipv4() {
    let case = Case::new();
    let slow = (r#""rate":25"#, r#""rate":2"#);
    case.copy(WORKER_1, "dual", &[slow]);
    case.check("dual").expect(1, &["worker-1 br-ex 5 steer"]);
    case.copy(WORKER_1, "ipv6", &[slow, ("172.18.0.3/16", "fd00:9::3/64")]);
    case.check("ipv6")
        .expect(0, &["worker-1 br-ex 5 nothing -"]);
}

#[test]
fn nodes_with_different_macs_for_a_gateway_get_a_warning_if_they_share_a_subnet() {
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
fn nodes_with_different_figures_share_their_sentences() {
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
    assert!((31..=31 + 12).contains(&text.lines().count()), "{text}");
}

#[test]
fn a_bundle_without_the_meter_is_judged_by_the_rate_of_ovn_kubernetes() {
    let case = Case::new();
    let folder = case.0.path().join("n");
    let packed = include_bytes!("../../bundles/format-1.tar.gz");
    tar::Archive::new(GzDecoder::new(&packed[..]))
        .unpack(&folder)
        .unwrap();
    let bundle = fs::read_dir(folder)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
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
