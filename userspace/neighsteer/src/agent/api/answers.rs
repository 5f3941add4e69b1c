//! Converts the agent's types into their `neighsteer-contract` equivalents. The originals are part
//! of the released API, so they can't be moved into that crate.

use std::{fmt::Display, sync::Arc};

use neighsteer_contract::{audit, lists::TruncatedList, neighbors, status, why};
use neighsteer_diagnosis::{
    audit::BridgeAudit,
    incidents::{ListedNeighbour, Role},
    why::{Check, Outcome},
};
use neighsteer_ovn::mirroring::mirror::ModeStatus;
use serde::Serialize;
use serde_json::Value;

/// One entry in the response to [`Command::Neighbours`](super::socket::Command::Neighbours).
pub(crate) type Neighbor = neighbors::Neighbor<Arc<str>, Vec<Arc<str>>>;

/// A [`Neighbor`] as the agent sends it, with a field that the released type cannot gain.
#[derive(serde::Serialize)]
pub(crate) struct AnnouncedNeighbor {
    #[serde(flatten)]
    pub(crate) neighbor: Neighbor,
    /// The MAC that has announced the address last on the gateway VLAN.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) announced_by: Option<neighsteer_common::ids::Mac>,
}

pub(crate) fn mirror_mode<T: From<String>>(mode: &ModeStatus) -> status::MirrorMode<T> {
    status::MirrorMode {
        setting: variant_name(mode.setting).into(),
        in_use: variant_name(mode.in_use).into(),
        why: mode.why.clone().into(),
        packet_ins: mode.packet_ins,
    }
}

/// Converts a neighbour. The original lacks the number of routers whose rows are not monitored,
/// and the evidence of whether the neighbour is reachable.
pub(crate) fn neighbor(
    original: ListedNeighbour,
    unmonitored_routers: usize,
    reachability: neighbors::Record,
) -> Neighbor {
    let claims = original.claims.into_iter().map(|claim| neighbors::Claim {
        mac: claim.mac,
        port: claim.port,
        // How often this MAC sent a request, a reply or an announcement.
        asked: claim.asked,
        answered: claim.answered,
        announced: claim.announced,
        first_ms: claim.first_ms,
        last_ms: claim.last_ms,
    });
    Neighbor {
        bridge: original.bridge,
        vlan: original.vlan,
        address: original.address,
        role: original.role.map(|role| match role {
            Role::ThisNode => neighbors::Role::ThisNode,
            Role::NextHop => neighbors::Role::NextHop,
            Role::Node => neighbors::Role::Node,
        }),
        claims: claims.collect(),
        is_disputed: original.is_disputed,
        // The MAC according to the source router, the host kernel and the Node object.
        source: original.source,
        host: original.host,
        node: original.node,
        port: original.port,
        // How many gateway routers have the MAC of the last frame, and how many have another.
        routers: original.routers,
        others: original.others,
        asked_by: original.asked_by,
        routers_not_read: unmonitored_routers,
        record: reachability,
    }
}

pub(crate) fn bridge_audit<F: Display>(
    bridge: &BridgeAudit,
    findings: Vec<F>,
    resolver_lease: Option<bool>,
    verdict: audit::Verdict<String>,
) -> audit::Audit<String, F> {
    let lookups = bridge.lookups.iter().map(|trace| audit::Lookups {
        frame: variant_name(trace.frame),
        lookups: trace.lookups.try_into().unwrap_or(u32::MAX),
        over_limit: trace.over_limit,
        routers: trace.routers.try_into().unwrap_or(u32::MAX),
        // Whether the source router received the frame.
        source: trace.source,
    });
    audit::Audit {
        bridge: bridge.bridge.to_string(),
        steered: bridge.steered,
        lookups: lookups.collect(),
        resolver_lease,
        verdict: Some(verdict),
        descriptions: Some(TruncatedList::untruncated(
            findings.iter().map(F::to_string),
        )),
        findings: TruncatedList::untruncated(findings),
    }
}

pub(crate) fn why_step(check: &Check) -> why::Step<String> {
    why::Step {
        part: variant_name(check.part),
        outcome: Some(why_outcome(check.outcome)),
        // Older clients read this field instead of `outcome`.
        is_right: match check.outcome {
            Outcome::Note | Outcome::Ok => Some(true),
            Outcome::Wrong => Some(false),
            Outcome::Unknown => None,
        },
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

/// Returns the serialised name of an enum variant, or an empty string if it doesn't serialise to a
/// string.
fn variant_name(variant: impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(Value::String(name)) => name,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_diagnosis::why::Part;
    use serde::Deserialize as _;
    use serde_json::{json, to_value};

    use super::*;

    #[test]
    fn conversions_preserve_released_json() {
        let mac = |last: u8| format!("52:00:00:00:00:0{last}");
        let original = json!({
            "bridge": "br-ex", "vlan": 7, "address": "10.0.0.1", "role": "this-node", "is_disputed": true,
            "claims": [{"mac": mac(1), "port": "eth1", "asked": 1, "answered": 2, "announced": 3, "first_ms": 4, "last_ms": 5}],
            "source": mac(2), "host": mac(3), "node": mac(4), "port": "eth2", "routers": 6, "others": 8, "asked_by": ["blue"],
        });
        let unmonitored_routers = 0;
        let entry = neighbor(
            ListedNeighbour::deserialize(&original).unwrap(),
            unmonitored_routers,
            neighbors::Record::default(),
        );
        let mut json = to_value(entry).unwrap();
        json.as_object_mut()
            .unwrap()
            .retain(|name, _| name != "record" && name != "routers_not_read");
        assert_eq!(json, original);

        for check in [
            Part::Route.ok("a".into()),
            Part::Probe.note("b".into()),
            Part::Wire.unknown("c".into(), "d"),
            Part::Flows.failed("e".into(), "f"),
        ] {
            assert_eq!(
                to_value(why_step(&check)).unwrap(),
                to_value(&check).unwrap()
            );
        }
    }
}
