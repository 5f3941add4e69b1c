//! Why a network cannot reach an address: follows one neighbour from its gateway router to the wire and back.
//!
//! Pure: what was read and what answered go in; one step after the other comes out, up to the first that is wrong.

mod route;
#[cfg(test)]
mod tests;

use std::{fmt, net::IpAddr, sync::Arc};

use serde::Serialize;

pub use self::route::next_hops;
use crate::{ids::Mac, topology::BridgeGroup};

/// What was read of one neighbour.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// The one that is asked about.
    pub router: Arc<str>,
    /// The neighbour: the address itself, or a next hop on the way to it.
    pub neighbour: IpAddr,
    /// What answers for it on the wire.
    pub wire: Wire,
    /// The MAC that the router has for it in `Static_MAC_Binding`.
    pub static_mac: Option<Mac>,
    /// The MAC that the router has learnt, in `MAC_Binding`.
    pub learnt_mac: Option<Mac>,
    /// The MAC that the source has learnt.
    pub source_mac: Option<Mac>,
    /// The neighbour's MAC and the port to which the bridge sends frames for it, where it knows one.
    pub port: Option<(Mac, Arc<str>)>,
    /// Whether a packet of the router for the neighbour leaves by an external port.
    pub leaves: bool,
    /// The routers that an answer of the neighbour reaches.
    pub answer: Answer,
}

/// What answers for a neighbour on the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wire {
    /// Whether it was asked just now.
    pub is_asked: bool,
    /// The MAC addresses that answered, or else those that the agent saw last.
    pub macs: Vec<Mac>,
}

/// Which routers an answer reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The router that is asked about.
    pub router: bool,
    /// The source, whose bindings others get.
    pub source: bool,
    /// Whether Open vSwitch gave up on the way, at its limit of lookups.
    pub is_over_limit: bool,
}

/// One step on the way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// What was looked at.
    pub part: Part,
    /// Whether it is as it must be.
    pub is_right: bool,
    /// What was found.
    pub found: String,
    /// What to do where it is wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// A part of the way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// Whether and by which neighbour the router reaches the address.
    Route,
    /// Who answers for the neighbour.
    Wire,
    /// The MAC that the router has for it.
    Binding,
    /// The port by which the bridge sends to that MAC.
    Forwarding,
    /// The flows that take the router's packets out.
    Flows,
    /// The way of an answer to the routers.
    Answer,
    /// What else disturbs the network.
    Incident,
}

impl fmt::Display for Part {
    /// The same name as in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Step {
    /// A step that is as it must be.
    #[must_use]
    pub fn right(part: Part, found: String) -> Self {
        Self {
            part,
            is_right: true,
            found,
            advice: None,
        }
    }

    /// A step that is wrong.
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

/// What was found on one part of the way; where that is wrong, with the advice.
type Found = Result<String, (String, &'static str)>;

/// Follows the neighbour. The last step is the first one that is wrong, if any is.
#[must_use]
pub fn follow(facts: &Facts<'_>) -> Vec<Step> {
    let mut steps = Vec::new();
    for (part, found) in [
        (Part::Wire, facts.wire()),
        (Part::Binding, facts.binding()),
        (Part::Forwarding, facts.forwarding()),
        (Part::Flows, facts.flows()),
        (Part::Answer, facts.answer()),
    ] {
        match found {
            Ok(found) => steps.push(Step::right(part, found)),
            Err((found, advice)) => {
                steps.push(Step::wrong(part, found, advice));
                break;
            }
        }
    }
    steps
}

impl Facts<'_> {
    fn wire(&self) -> Found {
        let (ip, Wire { is_asked, macs }) = (self.neighbour, &self.wire);
        match (macs.as_slice(), is_asked) {
            ([mac], true) => Ok(format!("{ip} answers from {mac}")),
            ([mac, ..], false) => Ok(format!("{ip} was seen last at {mac}; it was not asked")),
            ([], false) => Ok(format!("{ip} was neither seen nor asked")),
            ([], true) => Err((
                format!("no host answers for {ip}"),
                "look whether the address is right, the host is up, and its switch port is in this network",
            )),
            (macs, true) => {
                let macs: Vec<_> = macs.iter().map(ToString::to_string).collect();
                let found = format!("{} hosts answer for {ip}: {}", macs.len(), macs.join(", "));
                Err((found, "give each host an address of its own"))
            }
        }
    }

    fn binding(&self) -> Found {
        let (ip, router) = (self.neighbour, &self.router);
        let (mac, table, advice) = match (self.static_mac, self.learnt_mac) {
            (Some(mac), _) => (
                mac,
                "Static_MAC_Binding",
                "correct the row: the agent does so by the node's object, with --nodes",
            ),
            (None, Some(mac)) => (
                mac,
                "MAC_Binding",
                "run the agent, which corrects this row; or delete it, and the router asks anew",
            ),
            (None, None) => {
                let found = format!("{router} has no MAC for {ip} yet, and asks when a pod sends");
                let source = self.source_mac.map(|mac| format!("; the source has {mac}"));
                return Ok(found + &source.unwrap_or_default());
            }
        };
        match self.wire.macs.first() {
            Some(on_wire) if *on_wire != mac => Err((
                format!("{router} sends to {mac} ({table}), but {ip} is at {on_wire}"),
                advice,
            )),
            _ => Ok(format!("{router} has {mac} for {ip} ({table})")),
        }
    }

    fn forwarding(&self) -> Found {
        let (ip, bridge) = (self.neighbour, &self.group.bridge);
        let Some((mac, port)) = &self.port else {
            return Ok(format!(
                "{bridge} knows no port for the MAC of {ip}, and floods"
            ));
        };
        let mut external = self.group.ingress_ports();
        if external.any(|it| it.name == *port) || self.group.other_ports.contains(port) {
            return Ok(format!("{bridge} sends to {mac} by {port}"));
        }
        Err((
            format!("{bridge} has learnt {mac} on {port}, which does not lead outside"),
            "a pod or the host itself has sent with this MAC: find it. The entry goes when the neighbour sends again",
        ))
    }

    fn flows(&self) -> Found {
        let (ip, router, bridge) = (self.neighbour, &self.router, &self.group.bridge);
        if self.leaves {
            return Ok(format!(
                "packets of {router} leave {bridge} by an external port"
            ));
        }
        Err((
            format!("packets of {router} for {ip} do not leave {bridge}"),
            "`neighsteer audit` names flows that differ; ovnkube-node writes those of its gateway routers",
        ))
    }

    fn answer(&self) -> Found {
        let (router, source) = (&self.router, &self.group.source.name);
        if self.answer.router {
            return Ok(format!("its answers reach {router}"));
        }
        if self.answer.source && !self.answer.is_over_limit {
            return Ok(format!(
                "its answers reach {source}, and {router} when it has asked"
            ));
        }
        let limit = match self.answer.is_over_limit {
            true => ": Open vSwitch gives up at 4,096 lookups",
            false => "",
        };
        Err((
            format!("its answers do not reach {router}{limit}"),
            "steer this bridge: run the agent with both of its gates on",
        ))
    }
}
