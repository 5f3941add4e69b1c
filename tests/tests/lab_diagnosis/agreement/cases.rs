//! Each kind of finding, as the fields that it changes in a healthy agent's status.

use neighsteer_diagnosis::incidents::Cause;
use serde_json::{Value, json};

/// The files that have the texts of the agent's own faults and of its warnings.
const SOURCES: [&str; 2] = [
    include_str!("../../../../userspace/neighsteer/src/agent/api/problems.rs"),
    include_str!("../../../../userspace/neighsteer/src/agent/api/warnings.rs"),
];

/// Returns the longest fixed part of each sentence in [`SOURCES`]. Some case must print each one.
pub(super) fn sentences() -> Vec<String> {
    let code: String = SOURCES
        .iter()
        .flat_map(|source| source.split("#[cfg(test)]").next().unwrap().lines())
        .map(str::trim)
        .filter(|line| !line.starts_with("//"))
        .map(|line| line.trim_end_matches('\\'))
        .collect();
    let literals = code.split('"').skip(1).step_by(2);
    literals
        .filter_map(|text| {
            text.split(['{', '}'])
                .step_by(2)
                .max_by_key(|part| part.len())
        })
        .filter(|part| part.split_whitespace().count() > 3)
        .map(str::to_owned)
        .collect()
}

pub(super) fn incidents() -> impl Iterator<Item = Value> {
    Cause::all().map(|cause| {
        json!({"incidents": [{
            "cause": cause, "bridge": "br-ex", "what": format!("the node has a case of {cause}"),
            "effect": "pods lose packets", "advice": "repair it",
        }]})
    })
}

pub(super) fn problems() -> Vec<Value> {
    let unavailable = json!({"br-ex": {"state": "unavailable", "reason": null}});
    let needs_steering = json!({"br-ex": {"answer": "yes", "summary": "needs steering"}});
    let bridge = |fields: Value| json!({"steering": [fields]});
    let source = |fields: Value| json!({"nodes": {"source": fields}});
    let rows = |fields: Value| json!({"nodes": {"static_rows": fields}});
    vec![
        json!({"databases": {"OVN_Northbound": {"connected": false, "last_error": "refused"}}}),
        json!({"suspended": {"br-ex": "no lock"}, "need": needs_steering}),
        bridge(json!({"converged": false})),
        bridge(json!({"foreign_flows": ["priority=1"]})),
        bridge(json!({"contended": true})),
        json!({"groups": [{"mac_trouble": "its port has another MAC; to do: restore it"}]}),
        json!({"groups": [{"no_drop": "frames cannot be dropped"}]}),
        json!({"groups": []}),
        json!({"groups": [], "skipped": [{"object": "br-ex", "reason": "it has no uplink"}]}),
        json!({"groups": [], "skipped": [{"object": "Open_vSwitch", "reason": "no system-id"}]}),
        json!({"mirror_lock": "waiting"}),
        json!({"mirror": {"br-ex": {"mode": {"packet_ins": false}}}}),
        json!({"datapath": [{"error": "no BTF"}]}),
        json!({"heal_needs_steering": ["br-ex"], "healing": unavailable, "steering_gate": false}),
        json!({"heal_needs_steering": ["br-ex"], "healing": unavailable,
            "steering": [{"standing_down": true}]}),
        json!({"not_judged": true}),
        json!({"not_checked": {"br-ex": "its flows cannot be read"}}),
        source(json!({"synced": false})),
        source(json!({"synced": true, "nodes": {"current": false}})),
        rows(json!({"held": 1})),
        rows(json!({"in_the_way": 1})),
        rows(json!({"unreadable": 1})),
        json!({"nodes": {"warnings": ["node a has no MAC"]}}),
        json!({"nodes": {"state_error": "the disk is full"}}),
        json!({"nodes": {"lock": "stolen"}}),
    ]
}

pub(super) fn warnings() -> Vec<Value> {
    let need = |answer, step| json!({"br-ex": {"answer": answer, "step": step, "summary": "needs steering"}});
    let off = json!({"br-ex": {"state": "off"}});
    vec![
        json!({"reload_error": "invalid TOML", "settings": {"state": "refused"}}),
        json!({"settings": {"state": "changed", "reason": "the file has new settings"}}),
        json!({"settings": {"state": "invalid", "reason": "the file has an error"}}),
        json!({"listen_errors": {"127.0.0.1:9477": "Address already in use"}}),
        json!({"paused": true, "need": need("no", "heal")}),
        json!({"steering_gate": false, "groups": [], "need": need("no", "heal"), "healing": off,
            "skipped": [{"object": "br-ex", "reason": "it has no uplink"}]}),
        json!({"need": need("yes", "steer")}),
        json!({"need": need("yes", "steer"), "steering_gate": false}),
        json!({"resubmits": {"br-ex": {"used": 4_000, "left": 96, "advice": "turn steering on"}}}),
        json!({"groups": [{"not_counted": "its uplink is not known"}]}),
        json!({"shared_lookup": {"br-ex": {"state": "unavailable", "reason": "no table"}}}),
        json!({"datapath": [{"hidden": "packets do not reach the eBPF program"}]}),
        json!({"nodes": {"strategy": "static", "warnings": ["node a has no MAC"],
            "object_warnings": ["node a has no MAC"],
            "source": {"synced": true, "nodes": {"current": true, "bad_objects": 1}}}}),
        json!({"steering": [{"foreign_flows": ["cookie=0xdeff105, priority=52"]}]}),
        json!({"startup_faults": ["a patch port is missing"]}),
        json!({"limited_routers": ["GR_blue"]}),
    ]
}
