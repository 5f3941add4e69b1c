//! Decides whether a bridge needs steering, healing or neither. This logic is shared by the agent,
//! its commands and the plugin.
//!
//! Without steering, every gateway router receives its own copy of each ARP or NDP frame. That
//! fan-out can run into two limits: OVN's meter, which is shared by all routers, and Open vSwitch's
//! per-frame resubmit limit.
//!
//! Steering removes the fan-out. Healing is the smaller step: it leaves the flows alone and repairs
//! MAC bindings that have gone stale. Without steering, it needs the evidence of the eBPF program.

#[cfg(test)]
mod tests;
mod words;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    lists::List,
    resubmits::{Limit, RESUBMIT_LIMIT},
    text::Text,
};

const MAX_RESUBMITS: usize = RESUBMIT_LIMIT as usize;
/// Utilisation, in percent, at which a bridge is considered close to a limit.
const NEAR_PERCENT: usize = 80;
/// Typical resubmit cost of delivering a reply or announcement to one router.
const RESUBMITS_PER_ROUTER: usize = 65;
/// Typical resubmit cost of delivering a broadcast to one localnet port.
const RESUBMITS_PER_LOCALNET_PORT: usize = 20;
/// Healing is recommended if the meter cannot handle this many addresses failing over at once, as
/// they would for a small load balancer.
const SMALL_FAILOVER_ADDRESSES: usize = 4;
/// Advice for reducing the resubmits caused by localnet ports.
pub const SPREAD_LOCALNETS: &str = "move pods or virtual machines on these networks to other \
    nodes, or give the networks their own VLANs";

/// The inputs needed to assess a bridge.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// The number of gateway routers on the bridge.
    pub routers: usize,
    /// Whether the bridge is steered; `None` if its flows are not known.
    pub is_steered: Option<bool>,
    pub setup: Setup,
    pub observed: Observed,
    /// Whether the input is incomplete or inconsistent.
    pub is_partial: bool,
    /// The cost of the most expensive frame that must reach the routers, or `None` if no frame was
    /// traced.
    pub frames: Option<Cost>,
    /// The most expensive request for a node address. Every router may reply to such a request.
    pub node_request: Option<Cost>,
    /// Whether the costs were estimated rather than traced.
    pub is_estimate: bool,
    /// Advice to show when localnet ports account for most of the resubmits in `frames`, which
    /// steering cannot reduce.
    pub localnet_advice: Option<String>,
}

/// The configuration of a bridge and its routers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Setup {
    /// The most restrictive meter across the node's IP families.
    pub meter: Meter,
    /// Whether `meter` applies to NA rather than ARP.
    pub is_meter_for_ipv6: bool,
    /// Whether the OVN-Kubernetes rate is assumed because the meter is missing from the input.
    pub is_meter_assumed: bool,
    /// Whether pod traffic leaves through the host rather than the gateway router.
    pub is_local_gateway: bool,
    /// Why healing alone cannot work on the bridge; `None` if it can, or if that is not known.
    pub no_evidence: Option<NoEvidence>,
}

/// Why the eBPF program cannot tell whether an uplink's traffic is answered. Only an agent that
/// steers the bridge can heal there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NoEvidence {
    HardwareOffload,
    Dpdk,
    Xdp,
    /// Another tc program runs first, and does not pass packets on.
    OtherProgram,
    /// `--datapath none` is set, or the uplink has no interface for the program.
    #[serde(other)]
    NoProgram,
}

/// Failures already observed on a bridge. These take precedence over predictions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Observed {
    /// OVN's meter has caused an incident.
    pub meter_loss: bool,
    /// Gateway routers have stale or conflicting MACs for a neighbour.
    pub stale_macs: bool,
    /// A log or incident shows that ARP or NDP traffic exceeded the resubmit limit.
    pub resubmit_limit: bool,
}

/// The OVN meter that rate-limits MAC learning (`arp` in the routers' `Copp` row).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Meter {
    /// The meter configuration has not been read.
    #[default]
    NotRead,
    /// No meter is configured.
    Unlimited,
    /// The `rate` and `burst_size` of the meter's `Meter_Band` row, in packets.
    Packets { rate: u32, burst: u32 },
}

/// The resubmit cost of one frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The resubmit count. This is at or above the limit if Open vSwitch aborts processing.
    pub resubmits: usize,
    /// Estimated number of routers that can still be added. `None` if the per-router cost is zero
    /// or unknown.
    pub spare_routers: Option<usize>,
}

/// The answer to "does this bridge need steering?".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// Routers are missing frames, and steering would fix it.
    Yes,
    /// Routers are not missing frames yet, but a limit is close or is exceeded only by harmless
    /// frames.
    Soon,
    No,
    /// Frames exceed the resubmit limit, but steering would not help.
    NoCure,
    /// The bridge is already steered.
    Steered,
    #[default]
    #[serde(other)]
    Unknown,
}

/// The recommended rollout step for a bridge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// No further step is needed, or none would help.
    Nothing,
    Heal,
    Steer,
    /// The step could not be determined, or the agent is 0.4.0, which does not report one.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The verdict for one bridge.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct Need<T = Text> {
    /// Whether the bridge needs steering.
    pub answer: Answer,
    /// What the operator should enable next.
    pub step: Step,
    /// Human-readable answer, phrased to follow the bridge name.
    pub summary: T,
    /// An explanation of each limit and its impact on pods.
    pub reasons: List<T>,
    /// Estimated number of networks that can be added before any limit is hit. `None` if unknown or
    /// if the bridge is steered.
    #[serde(rename = "room")]
    pub spare_networks: Option<usize>,
    pub routers: usize,
    /// Number of routers that can learn from one announcement without exceeding OVN's meter. `None`
    /// if the bridge is steered or the meter is unknown.
    pub routers_within_meter: Option<usize>,
    /// The meter rate in packets per second, if there is a meter.
    pub meter_rate: Option<u32>,
    /// Resubmits taken by a request for the node's address, capped at the limit.
    pub node_request_resubmits: Option<usize>,
    /// Number of addresses that can move at once without any router missing the change. `None` if
    /// the bridge is steered or unmetered.
    pub addresses_at_once: Option<usize>,
    pub is_local_gateway: bool,
    pub observed: Observed,
    /// Why healing alone cannot work on the bridge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_evidence: Option<NoEvidence>,
}

impl Meter {
    /// Returns the largest burst the meter allows. If no burst size is set, Open vSwitch's bucket
    /// holds one second's worth of packets.
    #[must_use]
    pub const fn capacity(self) -> Option<usize> {
        match self {
            Self::NotRead | Self::Unlimited => None,
            Self::Packets { rate, burst: 0 } => Some(rate as usize),
            Self::Packets { burst, .. } => Some(burst as usize),
        }
    }
}

/// Estimates how many of a bridge's routers a fan-out does not reach within the resubmit limit.
#[must_use]
pub const fn routers_beyond_limit(routers: usize) -> usize {
    routers.saturating_sub(MAX_RESUBMITS / RESUBMITS_PER_ROUTER)
}

impl Cost {
    /// Creates a cost from a resubmit count and the number of routers that can still be added.
    #[must_use]
    pub const fn new(resubmits: usize, spare_routers: Option<usize>) -> Self {
        Self {
            resubmits,
            spare_routers,
        }
    }

    fn estimate(routers: usize, localnet_ports: usize) -> Self {
        let localnet_resubmits = localnet_ports.saturating_mul(RESUBMITS_PER_LOCALNET_PORT);
        let resubmits = routers
            .saturating_mul(RESUBMITS_PER_ROUTER)
            .saturating_add(localnet_resubmits);
        Self {
            resubmits,
            spare_routers: Some(MAX_RESUBMITS.saturating_sub(resubmits) / RESUBMITS_PER_ROUTER),
        }
    }

    /// Compares this cost against the resubmit limit.
    #[must_use]
    pub const fn limit(self) -> Limit {
        if self.resubmits >= MAX_RESUBMITS {
            Limit::Over
        } else if is_near(self.resubmits, MAX_RESUBMITS) {
            Limit::Near
        } else {
            Limit::Below
        }
    }
}

/// The estimated cost of a frame on one VLAN.
struct VlanCost {
    cost: Cost,
    has_routers: bool,
    /// The number of localnet ports.
    ports: usize,
}

impl Load {
    /// Estimates the load when no traces are available. `vlans` holds a
    /// `(gateway routers, localnet ports)` pair for each VLAN.
    ///
    /// Requests for the node's address are not estimated, because only the flows show whether every
    /// router replies to them.
    #[must_use]
    pub fn estimated(vlans: &[(usize, usize)], is_steered: Option<bool>) -> Self {
        let mut load = Self {
            routers: vlans.iter().map(|(routers, _)| routers).sum(),
            is_steered,
            is_estimate: true,
            ..Self::default()
        };

        // Without steering, a frame on a VLAN with routers is copied to every router.
        let copies_per_frame = if load.is_steered() { 0 } else { load.routers };
        let costs = vlans.iter().map(|&(routers, ports)| {
            let receivers = if routers > 0 { copies_per_frame } else { 0 };
            VlanCost {
                cost: Cost::estimate(receivers, ports),
                has_routers: routers > 0,
                ports,
            }
        });
        // New networks add routers, so only VLANs with routers limit how many can be added.
        let spare_routers = costs
            .clone()
            .filter(|vlan| vlan.has_routers)
            .filter_map(|vlan| vlan.cost.spare_routers)
            .min();

        // Report the most expensive VLAN.
        if let Some(VlanCost { cost, ports, .. }) = costs.max_by_key(|vlan| vlan.cost.resubmits)
            && cost.resubmits > 0
        {
            load.frames = Some(Cost {
                spare_routers: if copies_per_frame > 0 {
                    spare_routers
                } else {
                    None
                },
                ..cost
            });
            let localnet_resubmits = ports.saturating_mul(RESUBMITS_PER_LOCALNET_PORT);
            if localnet_resubmits > cost.resubmits / 2 {
                load.localnet_advice = Some(format!(
                    "{ports} localnet ports account for most of the resubmits: {SPREAD_LOCALNETS}"
                ));
            }
        }
        load
    }

    /// Computes the verdict for this bridge.
    #[must_use]
    pub fn need(&self) -> Need<String> {
        let answer = self.answer();
        let spare_networks = match answer {
            Answer::Yes | Answer::NoCure => Some(0),
            Answer::Soon | Answer::No => self.spare_networks(),
            Answer::Steered | Answer::Unknown => None,
        };
        let capacity = if self.is_steered() {
            None
        } else if self.setup.meter == Meter::Unlimited {
            // Without a meter, every router learns from an announcement.
            Some(self.routers)
        } else {
            self.setup.meter.capacity()
        };
        Need {
            answer,
            summary: self.summary(answer, spare_networks),
            reasons: self.reasons(answer),
            step: self.recommended_step(answer),
            addresses_at_once: self.max_simultaneous_moves(),
            is_local_gateway: self.setup.is_local_gateway,
            observed: self.observed,
            no_evidence: self.setup.no_evidence,
            spare_networks,
            routers: self.routers,
            routers_within_meter: capacity.map(|capacity| capacity.min(self.routers)),
            meter_rate: match self.setup.meter {
                Meter::Packets { rate, .. } => Some(rate),
                Meter::NotRead | Meter::Unlimited => None,
            },
            node_request_resubmits: self
                .node_request
                .map(|cost| cost.resubmits.min(MAX_RESUBMITS)),
        }
    }

    fn is_steered(&self) -> bool {
        self.is_steered == Some(true)
    }

    /// Returns how many addresses can move at once, given that each one costs a metered packet per
    /// router.
    fn max_simultaneous_moves(&self) -> Option<usize> {
        if self.is_steered() {
            return None;
        }
        let capacity = self.setup.meter.capacity()?;
        capacity.checked_div(self.routers)
    }

    /// Returns the meter capacity if regular pod traffic depends on it.
    fn meter_capacity_for_pods(&self) -> Option<usize> {
        if self.setup.is_local_gateway {
            return None;
        }
        self.setup.meter.capacity()
    }

    /// Returns the cost of a request for the node's address, or `None` in local gateway mode.
    ///
    /// Nothing is lost when this request exceeds the limit, but it is a sign that other frames are
    /// close to their limits too.
    fn early_warning_cost(&self) -> Option<Cost> {
        if self.setup.is_local_gateway {
            return None;
        }
        self.node_request
    }

    fn recommended_step(&self, answer: Answer) -> Step {
        let small_failover_exceeds_meter = self
            .max_simultaneous_moves()
            .is_some_and(|addresses| addresses < SMALL_FAILOVER_ADDRESSES);
        let needs_healing =
            small_failover_exceeds_meter || self.observed.stale_macs || self.observed.meter_loss;
        match answer {
            Answer::Yes | Answer::Soon => Step::Steer,
            Answer::No if needs_healing && self.setup.no_evidence.is_some() => Step::Steer,
            Answer::No if needs_healing => Step::Heal,
            Answer::No | Answer::NoCure | Answer::Steered => Step::Nothing,
            Answer::Unknown => Step::Unknown,
        }
    }

    fn answer(&self) -> Answer {
        let capacity = self.meter_capacity_for_pods();
        let exceeds_resubmits = self.frames.map(Cost::limit) == Some(Limit::Over);
        let has_meter_loss =
            self.observed.meter_loss && self.routers > 1 && !self.setup.is_local_gateway;
        // There is localnet advice only if localnet ports, not routers, cause most resubmits.
        let steering_would_help = self.localnet_advice.is_none();
        let is_near_or_over =
            |cost: Option<Cost>| cost.is_some_and(|cost| cost.limit() != Limit::Below);
        let exceeds_meter = capacity.is_some_and(|capacity| self.routers > capacity);
        let is_near_meter = capacity.is_some_and(|capacity| is_near(self.routers, capacity));
        let is_near_resubmits =
            is_near_or_over(self.frames) || is_near_or_over(self.early_warning_cost());
        // The resubmit limit can only be checked if the cost per router is known.
        let has_unchecked_limit = self.setup.meter == Meter::NotRead
            || self.frames.is_none_or(|cost| cost.spare_routers.is_none());

        if self.is_steered() {
            Answer::Steered
        } else if exceeds_meter || has_meter_loss || (exceeds_resubmits && steering_would_help) {
            Answer::Yes
        } else if exceeds_resubmits {
            Answer::NoCure
        } else if is_near_meter || (is_near_resubmits && steering_would_help) {
            Answer::Soon
        } else if self.is_partial || self.observed.resubmit_limit || has_unchecked_limit {
            Answer::Unknown
        } else {
            Answer::No
        }
    }

    /// Returns how many more networks fit within the tightest limit.
    fn spare_networks(&self) -> Option<usize> {
        let spare_meter_capacity = self
            .meter_capacity_for_pods()
            .map(|capacity| capacity.saturating_sub(self.routers));
        self.frames
            .into_iter()
            .chain(self.early_warning_cost())
            .filter_map(|cost| match cost.limit() {
                Limit::Over => Some(0),
                _ => cost.spare_routers,
            })
            .chain(spare_meter_capacity)
            .min()
    }
}

/// Returns `true` if `used` is at least 80% of `limit`.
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

impl fmt::Display for NoEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::HardwareOffload => "with hardware offload, packets bypass the eBPF program",
            Self::Dpdk => "with DPDK, packets bypass the eBPF program",
            Self::Xdp => "--datapath xdp sees no outgoing packets",
            Self::OtherProgram => "another program hides packets from the eBPF program",
            Self::NoProgram => "no eBPF program runs on the uplink",
        })
    }
}

/// Formats the summary and reasons on a single line.
impl<T: fmt::Display> fmt::Display for Need<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.summary)?;
        for reason in self.reasons.iter() {
            write!(f, "; {reason}")?;
        }
        Ok(())
    }
}
