//! Checks that the shipped eBPF object can be loaded and inspected with plain bpftool and tc,
//! without the agent.

use std::{path::Path, time::Duration};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{HOST_IP6, HOST_MAC, NODE_IP6, ipv6::Ipv6, ndp::Ndp},
    kernel,
    lab::wait_until,
};

use crate::veth::*;

#[test]
fn bpftool_loads_object_and_decodes_counters() {
    let Some(pair) = VethPair::new() else { return };
    let (object, pins) = object_and_bpffs(&pair);
    run(
        "bpftool",
        &[
            "prog",
            "loadall",
            &object,
            &format!("{pins}/programs"),
            "pinmaps",
            &format!("{pins}/maps"),
        ],
    );

    for program in ["tc_ingress", "xdp_ingress"] {
        assert!(Path::new(&format!("{pins}/programs/{program}")).exists());
    }
    run("tc", &["qdisc", "add", "dev", UPLINK, "clsact"]);
    run(
        "tc",
        &[
            "filter",
            "add",
            "dev",
            UPLINK,
            "ingress",
            "bpf",
            "da",
            "object-pinned",
            &format!("{pins}/programs/tc_ingress"),
        ],
    );
    send(&arp_reply(BRIDGE_MAC));
    let map_dump = wait_for_dump(&format!("{pins}/maps/COUNTERS"));
    let entry = &map_dump[0]["formatted"];
    let key = &entry["key"];
    assert_eq!(key["kind"], "ArpReply", "{map_dump}");
    assert_eq!(key["decision"], "Undecided");
    assert_eq!(key["direction"], "Ingress");
    assert!(key["interface_index"].as_u64().unwrap() > 0);

    let packets: u64 = entry["values"]
        .as_array()
        .unwrap()
        .iter()
        .map(|value| {
            let value = &value["value"];
            assert!(value["bytes"].is_u64() && value["last_seen_ns"].is_u64());
            value["packets"].as_u64().unwrap()
        })
        .sum();
    assert_eq!(packets, 1);

    let routed_na = Ipv6 {
        hop_limit: 64,
        ..Ndp::solicited_advertisement(HOST_IP6, HOST_MAC).packet(HOST_IP6, NODE_IP6)
    };
    let frame = routed_na.frame(HOST_MAC, Mac(BRIDGE_MAC));
    send(&frame.to_bytes());
    let map_dump = wait_for_dump(&format!("{pins}/maps/CHECKS"));
    let values = map_dump[0]["formatted"]["values"].as_array().unwrap();
    let sum = |field: &str| -> u64 {
        let per_cpu_count = |value: &serde_json::Value| value["value"][field].as_u64();
        values
            .iter()
            .map(|value| per_cpu_count(value).unwrap())
            .sum()
    };
    assert_eq!(sum("hop_limit_not_255"), 1, "{map_dump}");
    for field in ["code_not_zero", "fragmented_ndp", "odd_sender", "dropped"] {
        assert_eq!(sum(field), 0, "{field}: {map_dump}");
    }
}

/// Waits until a map has an entry, and returns bpftool's dump of it.
fn wait_for_dump(pin: &str) -> serde_json::Value {
    let map_dump = wait_until(
        Duration::from_secs(10),
        "a frame to be counted",
        || match run("bpftool", &["-j", "map", "dump", "pinned", pin]) {
            empty if empty.trim() == "[]" => Err(empty),
            map_dump => Ok(map_dump),
        },
    );
    serde_json::from_str(&map_dump.unwrap()).unwrap()
}

#[test]
fn tc_loads_the_object_by_section() {
    let Some(pair) = VethPair::new() else { return };
    let (object, _) = object_and_bpffs(&pair);
    run("tc", &["qdisc", "add", "dev", UPLINK, "clsact"]);
    run(
        "tc",
        &[
            "filter",
            "add",
            "dev",
            UPLINK,
            "ingress",
            "bpf",
            "da",
            "obj",
            &object,
            "sec",
            "classifier",
        ],
    );
    let filters = run("tc", &["filter", "show", "dev", UPLINK, "ingress"]);
    assert!(filters.contains("direct-action"), "{filters}");
}

/// Mounts bpffs and returns (object path, mount point).
fn object_and_bpffs(pair: &VethPair) -> (String, String) {
    let object = kernel::object(kernel::SHIPPED);
    neighsteer_datapath::bpffs::ensure(&pair.bpffs()).unwrap();
    (
        object.to_str().unwrap().to_owned(),
        pair.bpffs().to_str().unwrap().to_owned(),
    )
}
