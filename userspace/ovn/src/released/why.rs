//! Compatibility wrappers for the checks that diagnose why a network cannot reach an address.
//! [`follow`] is the API from the first release, which cannot report a check as inconclusive.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use serde::Serialize;

pub use crate::diagnosis::why::*;
use crate::{
    diagnosis::why as current,
    ids::Mac,
    model::{
        gateway::{FrameKind, Gateway, ReceivedFrame},
        topology::BridgeGroup,
    },
};

/// The rows, traces and probe replies that `why` has collected for one neighbour.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "see `diagnosis::why::Evidence`")]
pub struct Evidence<'a> {
    pub group: &'a BridgeGroup,
    pub gateway: &'a Gateway,
    pub router: Arc<str>,
    pub neighbor: IpAddr,
    pub agent: Agent,
    pub wire: OnWire,
    pub static_binding: Option<StaticBinding>,
    /// The router's and the source's MAC for the neighbour before the probe.
    pub before: [Option<Mac>; 2],
    /// The same MACs after the probe.
    pub after: [Option<Mac>; 2],
    pub redirected: BTreeMap<Mac, Mac>,
    pub port: Option<Arc<str>>,
    pub egress: Egress,
    pub reply: ReplyPath,
}

/// Additional evidence for [`Evidence::checks_with`]. The fields are documented on
/// `diagnosis::why::Evidence`.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Details {
    pub port_before: Option<Arc<str>>,
    pub is_behind_uplink: bool,
    pub reply_flow: Option<String>,
    /// Whether a trace showed that no agent holds the resolver lease.
    pub lacks_lease: bool,
    /// Whether the agent has yielded the bridge to another program.
    pub is_standing_down: bool,
}

impl Evidence<'_> {
    /// Like `checks`, but also takes the additional evidence in `details` into account.
    #[doc(hidden)]
    #[must_use]
    pub fn checks_with(&self, details: &Details) -> Vec<Check> {
        let details = details.clone();
        let evidence = current::Evidence {
            port_before: details.port_before,
            is_behind_uplink: details.is_behind_uplink,
            reply_flow: details.reply_flow,
            lacks_lease: details.lacks_lease,
            is_standing_down: details.is_standing_down,
            ..self.to_current()
        };
        evidence.checks()
    }

    /// Checks the probe replies, binding, FDB, flows and reply path, stopping at the first failure.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        self.to_current().checks()
    }

    /// Whether `after` is still missing a MAC that the router or the source should learn from the
    /// probe reply.
    #[must_use]
    pub fn awaits_learning(&self) -> bool {
        self.to_current().awaits_learning()
    }

    /// Converts to the type that the agent uses now, with defaults for the fields added since.
    fn to_current(&self) -> current::Evidence<'_> {
        let copy = self.clone();
        current::Evidence {
            group: copy.group,
            gateway: copy.gateway,
            router: copy.router,
            neighbor: copy.neighbor,
            agent: copy.agent,
            wire: copy.wire,
            static_binding: copy.static_binding,
            before: copy.before,
            shared: None,
            after: copy.after,
            changed_rows: Vec::new(),
            redirected: copy.redirected,
            port: copy.port,
            egress: copy.egress,
            reply: copy.reply,
            port_before: None,
            is_behind_uplink: false,
            is_standing_down: false,
            routers_with_current_mac: 0,
            reply_flow: None,
            is_reply_output: false,
            is_managers_flow: false,
            lacks_lease: false,
            no_flood: None,
        }
    }
}

/// The data about one neighbour that [`follow`] checks.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// The name of the gateway router to check.
    pub router: Arc<str>,
    /// The neighbour: the address itself, or a next hop on the way to it.
    pub neighbour: IpAddr,
    /// The hosts that reply for the neighbour's address.
    pub wire: Wire,
    /// The neighbour's MAC in the router's `Static_MAC_Binding` row.
    pub static_mac: Option<Mac>,
    /// The MAC that the router has learnt, in `MAC_Binding`.
    pub learnt_mac: Option<Mac>,
    /// The MAC that the source has learnt.
    pub source_mac: Option<Mac>,
    /// The neighbour's MAC and its port in the bridge's FDB, if there is an entry.
    pub port: Option<(Mac, Arc<str>)>,
    /// Whether the router's packets leave the bridge towards the neighbour, e.g. through the
    /// uplink.
    pub leaves: bool,
    /// Which routers receive the neighbour's replies.
    pub answer: Answer,
}

/// The hosts that reply for a neighbour's address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wire {
    /// Whether a probe was sent just now.
    pub is_asked: bool,
    /// The MACs that replied to the probe or, if none was sent, the MACs that the agent saw most
    /// recently.
    pub macs: Vec<Mac>,
}

/// Which routers a neighbour's ARP reply or NA reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether the reply reaches the router being checked.
    pub router: bool,
    /// Whether the reply reaches the source router, whose bindings are mirrored.
    pub source: bool,
    /// Whether Open vSwitch stopped at its resubmit limit.
    pub is_over_limit: bool,
}

/// The result of one check on the packet's path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The part of the path that was checked.
    pub part: Part,
    /// `false` only if the check failed. Notes and checks that could not be run report `true`.
    pub is_right: bool,
    /// A one-sentence description of the result.
    pub found: String,
    /// The suggested fix, if the check failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

impl Step {
    /// A check that passed.
    #[must_use]
    pub fn right(part: Part, found: String) -> Self {
        Self {
            part,
            is_right: true,
            found,
            advice: None,
        }
    }

    /// A check that failed.
    #[must_use]
    pub fn wrong(part: Part, found: String, advice: impl Into<String>) -> Self {
        Self {
            part,
            is_right: false,
            found,
            advice: Some(advice.into()),
        }
    }
}

/// Checks the path to the neighbour, and stops after the first check that fails.
#[must_use]
pub fn follow(facts: &Facts<'_>) -> Vec<Step> {
    let group = facts.group;
    let gateway = Gateway::for_group(facts.group);
    let replies = facts.wire.macs.iter().map(|&mac| ReceivedFrame {
        vlan: gateway.vlan(),
        source: mac,
        destination: group.bridge_mac,
        form: FrameKind::Reply,
        address: facts.neighbour,
        mac,
    });
    let was_probed = facts.wire.is_asked;
    let wire = if was_probed {
        OnWire::Probed(replies.collect())
    } else {
        OnWire::NotProbed {
            reason: "nothing was sent".to_owned(),
            advice: "probe it",
            mac: facts.wire.macs.first().copied(),
        }
    };
    let fdb_port = facts.port.as_ref().map(|(_, port)| Arc::clone(port));
    let mut egress_ports = Vec::new();
    let packets_leave_bridge = facts.leaves;
    if packets_leave_bridge {
        egress_ports.push(Arc::clone(fdb_port.as_ref().unwrap_or(&group.uplink.name)));
    }

    // `Facts` has only one reading of the bindings, so it serves as both `before` and `after`.
    // Evidence that `Facts` lacks gets fixed defaults.
    let bindings = [facts.learnt_mac, facts.source_mac];
    let evidence = Evidence {
        group,
        gateway: &gateway,
        router: Arc::clone(&facts.router),
        neighbor: facts.neighbour,
        agent: Agent::Absent,
        wire,
        static_binding: facts.static_mac.map(|mac| StaticBinding {
            mac,
            overrides: true,
            is_ours: true,
        }),
        before: bindings,
        after: bindings,
        redirected: [].into(),
        port: fdb_port,
        egress: Egress {
            request_ports: egress_ports.clone(),
            ports: egress_ports,
            ..Egress::default()
        },
        reply: ReplyPath {
            router: facts.answer.router,
            source: facts.answer.source,
            is_over_limit: facts.answer.is_over_limit,
            // Assume a correctly steered bridge: replies reach `NORMAL`, and the shared MAC has a
            // static FDB entry.
            is_switched: true,
            is_pinned: true,
            steering: Steering::Ours,
        },
    };
    evidence
        .checks()
        .into_iter()
        .map(|check| match check.outcome {
            Outcome::Wrong => {
                Step::wrong(check.part, check.found, check.advice.unwrap_or_default())
            }
            _ => Step::right(check.part, check.found),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Network, Node};

    const MAC_A: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
    const MAC_B: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);

    /// Applies `change` to the facts for a healthy neighbour, then runs the checks.
    fn run_checks(change: impl FnOnce(&mut Facts<'_>)) -> Vec<Step> {
        let networks = [Network::default_network(), Network::user_defined("blue", 6)];
        let topology = Node::new(&networks).topology();
        let group = topology.group("breth0").unwrap();
        let mut facts = Facts {
            group,
            router: Arc::clone(&group.followers[0].name),
            neighbour: "172.18.0.9".parse().unwrap(),
            wire: Wire {
                is_asked: true,
                macs: vec![MAC_A],
            },
            static_mac: None,
            learnt_mac: Some(MAC_A),
            source_mac: Some(MAC_A),
            port: Some((MAC_A, Arc::clone(&group.uplink.name))),
            leaves: true,
            answer: Answer {
                router: false,
                source: true,
                is_over_limit: false,
            },
        };
        change(&mut facts);
        follow(&facts)
    }

    #[test]
    fn healthy_neighbour_passes_all_checks() {
        let keep_healthy = |_: &mut Facts<'_>| {};
        let steps = run_checks(keep_healthy);
        assert!(steps.iter().all(|step| step.is_right), "{steps:?}");
        assert_eq!(steps.len(), 5);
        let steps_without_data = run_checks(|facts| {
            facts.wire = Wire::default();
            facts.learnt_mac = None;
            facts.port = None;
        });
        assert_eq!(
            steps_without_data
                .iter()
                .filter(|step| step.is_right)
                .count(),
            5
        );
    }

    #[test]
    fn checks_stop_at_first_failure() {
        type Change = fn(&mut Facts<'_>);
        let cases: [(Part, &str, Change); 8] = [
            (Part::Wire, "no host answers", |facts| {
                facts.wire.macs.clear()
            }),
            (Part::Wire, "2 hosts answer", |facts| {
                facts.wire.macs.push(MAC_B)
            }),
            (Part::Binding, "52:00:00:00:00:0b (MAC_Binding)", |facts| {
                facts.learnt_mac = Some(MAC_B)
            }),
            (Part::Binding, "(Static_MAC_Binding)", |facts| {
                facts.static_mac = Some(MAC_B)
            }),
            (Part::Forwarding, "on pod7", |facts| {
                facts.port = Some((MAC_A, "pod7".into()))
            }),
            (Part::Flows, "do not leave", |facts| facts.leaves = false),
            (Part::Answer, "do not reach", |facts| {
                facts.answer.source = false
            }),
            (Part::Answer, "4,096", |facts| {
                facts.answer.is_over_limit = true
            }),
        ];
        for (part, expected_text, change) in cases {
            let steps = run_checks(change);
            let (last, before) = steps.split_last().unwrap();
            assert!(before.iter().all(|step| step.is_right), "{steps:?}");
            assert_eq!(last.part, part);
            assert!(!last.is_right, "{last:?}");
            assert!(last.found.contains(expected_text), "{last:?}");
            assert!(last.advice.is_some(), "{last:?}");
        }
    }
}
