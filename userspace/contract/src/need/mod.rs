//! Whether a bridge needs nothing, healing or steering. The agent, its commands and the plugin share this rule.
//!
//! Without steering, each gateway router gets its own copy of an ARP or NDP frame. The copies meet two limits: OVN's
//! meter, which all routers share, and Open vSwitch's limit of resubmits for one frame.

#[cfg(test)]
mod tests;
mod words;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    List, Text,
    resubmits::{Limit, RESUBMIT_LIMIT},
};

const LIMIT: usize = RESUBMIT_LIMIT as usize;
/// The percentage of a limit from which a bridge is near it.
const NEAR_PERCENT: usize = 80;
/// The usual resubmits of one router's copy of a reply or an announcement.
const RESUBMITS_PER_ROUTER: usize = 65;
/// The usual resubmits of one localnet port's copy of a broadcast.
const RESUBMITS_PER_LOCALNET_PORT: usize = 20;
/// A bridge needs healing if the meter cannot take a failover of this many addresses, as of a small load balancer.
const FEW_ADDRESSES: usize = 4;
/// What helps against the resubmits of localnet ports.
pub const SPREAD_LOCALNETS: &str = "move pods or virtual machines of these networks to other nodes, or give the networks VLANs of their own";

/// All that the rule needs to know about a bridge.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// The number of gateway routers on the bridge.
    pub routers: usize,
    /// Whether the bridge is steered; `None` if its flows are not known.
    pub is_steered: Option<bool>,
    pub setup: Setup,
    pub observed: Observed,
    /// Whether a part of the input is missing, or contradicts another.
    pub is_partial: bool,
    /// The most expensive frame that routers must get; `None` if none was traced.
    pub frames: Option<Cost>,
    /// The most expensive request for an address of the node, which every router may answer.
    pub node_request: Option<Cost>,
    /// Whether the costs are estimates, and not from traces.
    pub is_estimate: bool,
    /// What to do, if localnet ports take most resubmits of `frames`. Steering does not save those.
    pub localnet_advice: Option<String>,
}

/// What the northbound database says about a bridge's routers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Setup {
    /// The tightest meter of the node's IP families.
    pub meter: Meter,
    /// Whether that meter limits NA, and not ARP.
    pub is_meter_for_ipv6: bool,
    /// Whether the input lacks the meter, so that OVN-Kubernetes' rate is used.
    pub is_meter_assumed: bool,
    /// Whether pods leave by the host, and not by their gateway router.
    pub is_local_gateway: bool,
}

/// What has already gone wrong on a bridge. It overrides a prediction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Observed {
    /// OVN's meter has caused an incident.
    pub meter_loss: bool,
    /// Gateway routers have an old MAC for a neighbour, or disagree on it.
    pub stale_macs: bool,
    /// A log or an incident says that ARP or NDP has exceeded the resubmit limit.
    pub resubmit_limit: bool,
}

/// OVN's meter for the frames from which the routers learn (`arp` in their `Copp` row).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Meter {
    #[default]
    NotRead,
    /// The routers have no such meter.
    Unlimited,
    /// The `rate` and `burst_size` of the meter's `Meter_Band` row, in packets.
    Packets { rate: u32, burst: u32 },
}

/// The resubmits of one frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The limit or more if Open vSwitch stops the frame.
    pub resubmits: usize,
    /// About how many more routers fit; `None` if a router adds no resubmits, or if that is unknown.
    pub room: Option<usize>,
}

/// The answer to "does this bridge need steering?".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// Routers miss frames, and steering cures that.
    Yes,
    /// No router misses a frame yet, but a limit is near, or only harmless frames exceed it.
    Soon,
    No,
    /// Frames exceed the resubmit limit for a reason that steering does not remove.
    NoCure,
    Steered,
    #[default]
    #[serde(other)]
    Unknown,
}

/// The step of the rollout that fits a bridge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// No further step is needed, or none helps.
    Nothing,
    Heal,
    Steer,
    /// Also from an agent of release 0.4.0.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The verdict on one bridge.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct Need<T = Text> {
    pub answer: Answer,
    pub step: Step,
    /// The answer in words, to follow the bridge's name.
    pub summary: T,
    /// A sentence for each limit, with what pods notice.
    pub reasons: List<T>,
    /// About how many more networks fit below all limits; `None` if the bridge is steered, or if that is unknown.
    pub room: Option<usize>,
    pub routers: usize,
    /// How many routers OVN's meter lets follow one announcement; `None` if the bridge is steered, or the meter unknown.
    pub routers_within_meter: Option<usize>,
    /// The meter's packets a second; `None` without a meter.
    pub meter_rate: Option<u32>,
    /// The resubmits of a request for the node's address, at most the limit.
    pub node_request_resubmits: Option<usize>,
    /// How many addresses can move at once so that all routers follow; `None` if the bridge is steered, or has no meter.
    pub addresses_at_once: Option<usize>,
    pub is_local_gateway: bool,
    pub observed: Observed,
}

impl Meter {
    /// How many packets pass at once. Without a burst size, Open vSwitch's bucket holds one second's packets.
    #[must_use]
    pub const fn capacity(self) -> Option<usize> {
        match self {
            Self::NotRead | Self::Unlimited => None,
            Self::Packets { rate, burst: 0 } => Some(rate as usize),
            Self::Packets { burst, .. } => Some(burst as usize),
        }
    }
}

impl Cost {
    fn estimate(routers: usize, localnet_ports: usize) -> Self {
        let localnet_resubmits = localnet_ports.saturating_mul(RESUBMITS_PER_LOCALNET_PORT);
        let resubmits = routers
            .saturating_mul(RESUBMITS_PER_ROUTER)
            .saturating_add(localnet_resubmits);
        Self {
            resubmits,
            room: Some(LIMIT.saturating_sub(resubmits) / RESUBMITS_PER_ROUTER),
        }
    }

    /// Where the frame stands relative to the resubmit limit.
    #[must_use]
    pub const fn limit(self) -> Limit {
        if self.resubmits >= LIMIT {
            Limit::Over
        } else if is_near(self.resubmits, LIMIT) {
            Limit::Near
        } else {
            Limit::Below
        }
    }
}

impl Load {
    /// A bridge without traces. `vlans` has the numbers of gateway routers and of localnet ports on each VLAN.
    ///
    /// A request for the node's address gets no estimate: only the flows show whether every router answers it.
    #[must_use]
    pub fn estimated(vlans: &[(usize, usize)], is_steered: Option<bool>) -> Self {
        let mut load = Self {
            routers: vlans.iter().map(|(routers, _)| routers).sum(),
            is_steered,
            is_estimate: true,
            ..Self::default()
        };
        let copies = if load.is_steered() { 0 } else { load.routers };
        let costs = vlans.iter().map(|&(routers, ports)| {
            (
                Cost::estimate(if routers > 0 { copies } else { 0 }, ports),
                routers,
                ports,
            )
        });
        let vlans_with_routers = costs.clone().filter(|(_, routers, _)| *routers > 0);
        let room = vlans_with_routers.filter_map(|(cost, ..)| cost.room).min();
        if let Some((cost, _, ports)) = costs.max_by_key(|(cost, ..)| cost.resubmits)
            && cost.resubmits > 0
        {
            load.frames = Some(Cost {
                room: if copies > 0 { room } else { None },
                ..cost
            });
            if Cost::estimate(0, ports).resubmits > cost.resubmits / 2 {
                load.localnet_advice = Some(format!(
                    "{ports} ports of localnet networks take most of them: {SPREAD_LOCALNETS}"
                ));
            }
        }
        load
    }

    /// Judges the bridge.
    #[must_use]
    pub fn need(&self) -> Need<String> {
        let answer = self.answer();
        let room = match answer {
            Answer::Yes | Answer::NoCure => Some(0),
            Answer::Soon | Answer::No => self.room(),
            Answer::Steered | Answer::Unknown => None,
        };
        let capacity = match self.setup.meter {
            _ if self.is_steered() => None,
            Meter::Unlimited => Some(self.routers),
            meter => meter.capacity(),
        };
        Need {
            answer,
            summary: self.summary(answer, room),
            reasons: self.reasons(),
            step: self.step(answer),
            addresses_at_once: self.addresses_at_once(),
            is_local_gateway: self.setup.is_local_gateway,
            observed: self.observed,
            room,
            routers: self.routers,
            routers_within_meter: capacity.map(|capacity| capacity.min(self.routers)),
            meter_rate: match self.setup.meter {
                Meter::Packets { rate, .. } => Some(rate),
                Meter::NotRead | Meter::Unlimited => None,
            },
            node_request_resubmits: self.node_request.map(|cost| cost.resubmits.min(LIMIT)),
        }
    }

    fn is_steered(&self) -> bool {
        self.is_steered == Some(true)
    }

    /// Each address that moves takes one packet of the meter for each router.
    fn addresses_at_once(&self) -> Option<usize> {
        if self.is_steered() {
            return None;
        }
        let capacity = self.setup.meter.capacity()?;
        capacity.checked_div(self.routers)
    }

    /// The meter's capacity, if the pods' ordinary traffic depends on it.
    fn capacity_for_pods(&self) -> Option<usize> {
        if self.setup.is_local_gateway {
            return None;
        }
        self.setup.meter.capacity()
    }

    /// Returns the cost of a request for the node's address, in shared gateway mode only. No packet
    /// is lost if that request exceeds the limit, but other frames are then near their limits too.
    fn limiting_request(&self) -> Option<Cost> {
        if self.setup.is_local_gateway {
            return None;
        }
        self.node_request
    }

    fn step(&self, answer: Answer) -> Step {
        let is_tight = self
            .addresses_at_once()
            .is_some_and(|addresses| addresses < FEW_ADDRESSES);
        match answer {
            Answer::Yes | Answer::Soon => Step::Steer,
            Answer::No if is_tight || self.observed.stale_macs || self.observed.meter_loss => {
                Step::Heal
            }
            Answer::No | Answer::NoCure | Answer::Steered => Step::Nothing,
            Answer::Unknown => Step::Unknown,
        }
    }

    fn answer(&self) -> Answer {
        let capacity = self.capacity_for_pods();
        let frames = self.frames.map(Cost::limit);
        let has_meter_loss =
            self.observed.meter_loss && self.routers > 1 && !self.setup.is_local_gateway;
        let is_curable = self.localnet_advice.is_none();
        let is_close = |cost: Option<Cost>| cost.is_some_and(|cost| cost.limit() != Limit::Below);
        if self.is_steered() {
            Answer::Steered
        } else if capacity.is_some_and(|capacity| self.routers > capacity)
            || has_meter_loss
            || frames == Some(Limit::Over) && is_curable
        {
            Answer::Yes
        } else if frames == Some(Limit::Over) {
            Answer::NoCure
        } else if capacity.is_some_and(|capacity| is_near(self.routers, capacity))
            || is_curable && (is_close(self.frames) || is_close(self.limiting_request()))
        {
            Answer::Soon
        } else if self.is_partial
            || self.observed.resubmit_limit
            || self.setup.meter == Meter::NotRead
            || self.frames.is_none_or(|cost| cost.room.is_none())
        {
            Answer::Unknown
        } else {
            Answer::No
        }
    }

    fn room(&self) -> Option<usize> {
        let by_meter = self
            .capacity_for_pods()
            .map(|all| all.saturating_sub(self.routers));
        let costs = self.frames.into_iter().chain(self.limiting_request());
        let by_resubmits = costs.filter_map(|cost| match cost.limit() {
            Limit::Over => Some(0),
            _ => cost.room,
        });
        by_resubmits.chain(by_meter).min()
    }
}

/// Whether `used` is at least 80 % of `limit`.
#[must_use]
pub const fn is_near(used: usize, limit: usize) -> bool {
    used.saturating_mul(100) >= limit.saturating_mul(NEAR_PERCENT)
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Yes => "yes",
            Self::Soon => "soon",
            Self::No => "no",
            Self::NoCure => "no-cure",
            Self::Steered => "steered",
            Self::Unknown => "unknown",
        })
    }
}

/// The summary and all reasons, in one line.
impl<T: fmt::Display> fmt::Display for Need<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.summary)?;
        for reason in self.reasons.iter() {
            write!(f, "; {reason}")?;
        }
        Ok(())
    }
}
