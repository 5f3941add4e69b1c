//! Converts the agent's values to the contract's types. The values have released types, which cannot move to that crate.

use std::{fmt::Display, sync::Arc};

use neighsteer_contract::{First, List, audit, neighbors, status, why};
use serde::Serialize;
use serde_json::Value;

use super::{problems::problems, retired, status::AgentStatus};
use crate::{
    audit::BridgeAudit,
    incidents::{Listed, Role},
    mirror::ModeStatus,
    why::{Check, Outcome},
};

/// An entry of the answer to [`Command::Neighbours`](super::socket::Command::Neighbours).
pub(crate) type Neighbor = neighbors::Neighbor<Arc<str>, Vec<Arc<str>>>;

/// The status as the agent sends it: the contract's fields, the other fields of [`AgentStatus`], and the retired fields.
pub(crate) fn status_json(agent: &AgentStatus) -> serde_json::Result<Value> {
    let groups = agent.groups.iter().map(|group| status::Group {
        bridge: &group.bridge,
        followers: &group.followers,
        not_counted: group.not_counted.as_ref(),
    });
    let steering = agent.steering.iter().map(|bridge| status::Steering {
        standing_down: bridge.standing_down,
        waits_for_manager: bridge.waits_for_manager,
    });
    let mirrors = agent.mirror.iter().map(|(bridge, mirror)| {
        let mode = mirror.mode.as_ref().map(mirror_mode);
        (bridge.clone(), status::Mirror { mode })
    });
    let contract = status::Status {
        version: agent.version.to_owned(),
        ovn_version: agent.ovn_version.clone(),
        mode: word(agent.mode),
        steering_gate: agent.steering_gate,
        paused: agent.paused,
        settled: agent.settled,
        groups: groups.collect(),
        steering: steering.collect(),
        incidents: List::from_iter(&agent.incidents),
        problems: Some(First::whole(problems(agent))),
        mirror: mirrors.collect(),
        skipped: &agent.skipped,
    };
    let mut json = serde_json::to_value(agent)?;
    overlay(&mut json, serde_json::to_value(contract)?);
    retired::add_to_status(&mut json);
    Ok(json)
}

/// Merges `top` into `json` recursively: objects by key, arrays of equal length by index. Anything else is replaced.
fn overlay(json: &mut Value, top: Value) {
    match (json, top) {
        (Value::Object(fields), Value::Object(top)) => {
            for (name, value) in top {
                overlay(fields.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(items), Value::Array(top)) if items.len() == top.len() => {
            for (item, value) in items.iter_mut().zip(top) {
                overlay(item, value);
            }
        }
        (json, top) => *json = top,
    }
}

pub(crate) fn mirror_mode<T: From<String>>(mode: &ModeStatus) -> status::MirrorMode<T> {
    status::MirrorMode {
        setting: word(mode.setting).into(),
        in_use: word(mode.in_use).into(),
        why: mode.why.clone().into(),
        packet_ins: mode.packet_ins,
        expected_probes: mode.expected_probes,
        warning: mode.warning.clone().map(T::from),
    }
}

pub(crate) fn neighbor(
    listed: Listed,
    routers_not_read: usize,
    record: neighbors::Record,
) -> Neighbor {
    let claims = listed.claims.into_iter().map(|claim| neighbors::Claim {
        mac: claim.mac,
        port: claim.port,
        asked: claim.asked,
        answered: claim.answered,
        announced: claim.announced,
        first_ms: claim.first_ms,
        last_ms: claim.last_ms,
    });
    Neighbor {
        bridge: listed.bridge,
        vlan: listed.vlan,
        address: listed.address,
        role: listed.role.map(|role| match role {
            Role::ThisNode => neighbors::Role::ThisNode,
            Role::NextHop => neighbors::Role::NextHop,
            Role::Node => neighbors::Role::Node,
        }),
        claims: claims.collect(),
        is_disputed: listed.is_disputed,
        source: listed.source,
        host: listed.host,
        node: listed.node,
        port: listed.port,
        routers: listed.routers,
        others: listed.others,
        asked_by: listed.asked_by,
        routers_not_read,
        record,
    }
}

pub(crate) fn bridge_audit<F: Display>(
    bridge: &BridgeAudit,
    findings: Vec<F>,
    resolver_lease: Option<bool>,
    verdict: audit::Verdict<String>,
) -> audit::Audit<String, F> {
    let lookups = bridge.lookups.iter().map(|frame| audit::Lookups {
        frame: word(frame.frame),
        lookups: frame.lookups.try_into().unwrap_or(u32::MAX),
        over_limit: frame.over_limit,
        routers: frame.routers.try_into().unwrap_or(u32::MAX),
        source: frame.source,
    });
    audit::Audit {
        bridge: bridge.bridge.to_string(),
        steered: bridge.steered,
        lookups: lookups.collect(),
        resolver_lease,
        verdict: Some(verdict),
        descriptions: Some(First::whole(findings.iter().map(F::to_string))),
        findings: First::whole(findings),
    }
}

pub(crate) fn why_step(check: &Check) -> why::Step<String> {
    why::Step {
        part: word(check.part),
        outcome: Some(why_outcome(check.outcome)),
        is_right: (check.outcome != Outcome::Unknown).then_some(check.outcome != Outcome::Wrong),
        found: check.found.clone(),
        advice: check.advice.clone(),
    }
}

pub(crate) const fn why_outcome(outcome: Outcome) -> why::Outcome {
    match outcome {
        Outcome::Note => why::Outcome::Note,
        Outcome::Ok => why::Outcome::Ok,
        Outcome::Unknown => why::Outcome::Unknown,
        Outcome::Wrong => why::Outcome::Wrong,
    }
}

/// The JSON string of an enum's variant; empty if the variant is not serialized as a string.
fn word(variant: impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(Value::String(word)) => word,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::{json, to_value};

    use super::*;
    use crate::{
        agent::{
            NodeMode,
            api::status::{DatapathStatus, GroupStatus},
            bindings::node_ips::NodeBindingsStatus,
            steering::BridgeSteering,
        },
        incidents::Incident,
        mirror,
        why::Part,
    };

    #[test]
    fn the_contract_adds_only_the_problems_to_the_released_status_and_the_plugin_reads_it() {
        let sent = json!({
            "version": "0.2.0", "mode": "dpu-host", "groups": [{"bridge": "br-ex", "followers": ["a", "b"]}],
            "steering": [{"bridge": "br-ex", "standing_down": true}], "incidents": [{"cause": "no-carrier"}],
            "mirror": {"br-ex": {"mode": {"setting": "auto", "in_use": "asked", "warning": "probes"}}, "br-1": {}},
        });
        let agent = AgentStatus::deserialize(sent).unwrap();
        let mut json = status_json(&agent).unwrap();
        let read: status::Status = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(read.groups[0].networks(), 3);
        assert_eq!(&*read.incidents[0].cause, "no-carrier");
        assert_eq!(read.problems.unwrap().kept.len(), problems(&agent).len());

        json.as_object_mut().unwrap().remove("problems");
        let mut released = to_value(&agent).unwrap();
        retired::add_to_status(&mut released);
        assert_eq!(json, released);
    }

    #[test]
    fn a_neighbor_and_a_step_have_the_json_of_their_released_types() {
        let mac = |last: u8| format!("52:00:00:00:00:0{last}");
        let listed = json!({
            "bridge": "br-ex", "vlan": 7, "address": "10.0.0.1", "role": "this-node", "is_disputed": true,
            "claims": [{"mac": mac(1), "port": "eth1", "asked": 1, "answered": 2, "announced": 3, "first_ms": 4, "last_ms": 5}],
            "source": mac(2), "host": mac(3), "node": mac(4), "port": "eth2", "routers": 6, "others": 8, "asked_by": ["blue"],
        });
        let entry = neighbor(Listed::deserialize(&listed).unwrap(), 0, Default::default());
        let mut json = to_value(entry).unwrap();
        (json.as_object_mut().unwrap())
            .retain(|name, _| name != "record" && name != "routers_not_read");
        assert_eq!(json, listed);

        for check in [
            Part::Route.ok("a".into()),
            Part::Probe.note("b".into()),
            Part::Wire.unknown("c".into(), "d"),
            Part::Flows.wrong("e".into(), "f"),
        ] {
            assert_eq!(
                to_value(why_step(&check)).unwrap(),
                to_value(&check).unwrap()
            );
        }
    }

    #[test]
    fn the_json_is_read_back_whole_and_has_the_fields_of_the_first_release() {
        let status = AgentStatus {
            groups: vec![GroupStatus::default()],
            datapath: vec![DatapathStatus::default()],
            steering: vec![BridgeSteering::default()],
            mirror: [("br-ex".to_owned(), mirror::Status::default())].into(),
            nodes: Some(NodeBindingsStatus::default()),
            incidents: vec![Incident::default()],
            ..AgentStatus::new(NodeMode::Dpu)
        };
        let json = status_json(&status).unwrap();
        assert_eq!(
            status_json(&AgentStatus::deserialize(&json).unwrap()).unwrap(),
            json
        );
        for path in ["/groups/0/no_mark", "/datapath/0/steering_mark"] {
            assert_eq!(json.pointer(path), Some(&Value::Null), "{path}");
        }
        for path in [
            "pinned",
            "counters/writes/drift",
            "counters/node_writes/fill",
            "counters/skips/fresh",
            "counters/bad_rows/no_port",
            "counters/latency/sum",
            "counters/transaction_rows/count",
        ] {
            let found = json["mirror"]["br-ex"].pointer(&format!("/{path}"));
            assert_eq!(found, Some(&json!(0)), "{path}");
        }
    }
}
