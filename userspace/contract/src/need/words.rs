//! Builds the summary and reasons for a bridge's verdict. A summary is phrased to follow the name
//! of the bridge, as in "br-ex needs steering".
//!
//! Steering keeps ARP and NDP frames from being copied to every gateway router, and healing repairs
//! stale MAC bindings. The verdict depends on two limits: OVN's meter (a packet rate limit), and
//! the number of resubmits that ovs-vswitchd allows for each frame.

use super::{Answer, Cost, Limit, Load, MAX_RESUBMITS, Meter, Step};
use crate::{lists::List, words::count};

/// Whether `cost` grows with the number of routers. Only then is the spare capacity known.
const fn grows_with_routers(cost: Cost) -> bool {
    cost.spare_routers.is_some()
}

impl Load {
    pub(super) fn summary(&self, answer: Answer, spare_networks: Option<usize>) -> String {
        let room_clause = match spare_networks {
            None => String::new(),
            Some(0) => ": it has no room for another network".to_owned(),
            Some(1) => ": it has room for one more network".to_owned(),
            Some(more) => format!(": it has room for about {more} more networks"),
        };
        let caveat = match self.is_steered {
            None => ", unless it is steered already",
            Some(_) => "",
        };
        match (answer, self.frames.map(Cost::limit)) {
            (Answer::Yes, _) => format!("needs steering{caveat}"),
            (Answer::Soon, _) => format!("needs steering soon{caveat}{room_clause}"),
            (Answer::No, _) if self.recommended_step(answer) != Step::Nothing => {
                self.healing_summary()
            }
            (Answer::No, _) => format!("does not need steering{room_clause}"),
            (Answer::NoCure, _) => {
                "is over the resubmit limit, and steering does not fix that".to_owned()
            }
            (Answer::Steered, Some(Limit::Over)) => {
                "is steered, but over the resubmit limit".to_owned()
            }
            (Answer::Steered, Some(Limit::Near)) => {
                "is steered, but near the resubmit limit".to_owned()
            }
            (Answer::Steered, _) => "is steered".to_owned(),
            (Answer::Unknown, _) => "cannot be judged".to_owned(),
        }
    }

    /// The summary for a bridge that healing would serve. Without evidence, that takes steering.
    fn healing_summary(&self) -> String {
        let (remedy, further_step) = match self.setup.no_evidence {
            None => (
                "healing",
                ", and needs steering if many addresses move at once",
            ),
            Some(_) => ("steering", ""),
        };
        if self.setup.is_local_gateway {
            return format!("needs {remedy} if pods use an EgressIP or an external gateway");
        }
        let has_missed_mac = self.observed.stale_macs || self.observed.meter_loss;
        match self.max_simultaneous_moves() {
            Some(addresses) if !has_missed_mac => format!(
                "needs {remedy} if {} or more addresses move at once{further_step}",
                addresses + 1
            ),
            _ => format!("needs {remedy}: gateway routers have missed a neighbour's MAC"),
        }
    }

    pub(super) fn reasons(&self, answer: Answer) -> List<String> {
        let mut reasons = Vec::new();
        if let Some(no_evidence) = self.setup.no_evidence
            && answer == Answer::No
            && self.recommended_step(answer) == Step::Steer
        {
            reasons.push(format!("healing alone cannot work here: {no_evidence}"));
        }
        if self.is_partial {
            reasons.push("the node's files are incomplete or contradict each other".to_owned());
        }
        if !self.is_steered() {
            if self.observed.meter_loss {
                reasons.push("OVN's meter has already caused an incident on this node".to_owned());
            }
            reasons.push(self.meter_reason());
            if self.setup.is_local_gateway {
                reasons.push(
                    "in local gateway mode pod traffic leaves through the host, so only EgressIP \
                     and external gateway traffic needs the routers' MAC bindings"
                        .to_owned(),
                );
            }
        }
        reasons.push(
            self.node_request_reason()
                .unwrap_or_else(|| self.frames_reason()),
        );
        if self.observed.resubmit_limit {
            reasons.push(
                "ARP or NDP has exceeded the resubmit limit before: `neighsteer audit` shows \
                 which frame exceeds it now"
                    .to_owned(),
            );
        }
        List(reasons)
    }

    fn meter_reason(&self) -> String {
        let Self { routers, setup, .. } = *self;
        let rate = match setup.meter {
            Meter::NotRead => return "OVN's meter was not checked".to_owned(),
            Meter::Unlimited => return "announcements are not limited by an OVN meter".to_owned(),
            Meter::Packets { rate, .. } => rate,
        };
        let mut meter = format!("OVN's meter of {rate} packets a second");
        if setup.is_meter_assumed {
            meter += " (assuming the rate that OVN-Kubernetes sets)";
        }
        let family = if setup.is_meter_for_ipv6 {
            "IPv6"
        } else {
            "IPv4"
        };

        if let Some(addresses @ 1..) = self.max_simultaneous_moves() {
            let noun = if addresses == 1 {
                "address"
            } else {
                "addresses"
            };
            return format!(
                "{meter} counts an announcement once for each gateway router, so at most \
                 {addresses} {family} {noun} can move at once"
            );
        }

        // Even a single announcement exceeds the meter.
        let capacity = setup.meter.capacity().unwrap_or_default();
        let limit = format!(
            "{meter} lets only {capacity} of {routers} gateway routers learn from an announcement"
        );
        if setup.is_local_gateway {
            return limit;
        }
        let networks = count(routers.saturating_sub(capacity), "network");
        format!(
            "{limit}: after a failover, the pods of {networks} send to the old MAC, and the first \
             {family} connections to new hosts can wait 1 to 2 s"
        )
    }

    fn cost_description(&self, cost: Cost) -> String {
        let resubmits = cost.resubmits;
        match (cost.limit(), self.is_estimate) {
            (Limit::Over, false) => format!("needs more than {MAX_RESUBMITS} resubmits"),
            (Limit::Over, true) => {
                format!("needs more than {MAX_RESUBMITS} resubmits (an estimate)")
            }
            (_, false) => format!("takes up to {resubmits} of {MAX_RESUBMITS} resubmits"),
            (_, true) => {
                format!("takes about {resubmits} of {MAX_RESUBMITS} resubmits (an estimate)")
            }
        }
    }

    /// Describes the cost of the most expensive frame that must reach the gateway routers.
    fn frames_reason(&self) -> String {
        let Some(cost) = self.frames else {
            return "resubmits were not checked because no frame was traced".to_owned();
        };
        let cost_description = format!(
            "a frame for the gateway routers {}",
            self.cost_description(cost)
        );
        if let Some(advice) = &self.localnet_advice
            && matches!(cost.limit(), Limit::Over | Limit::Near)
        {
            format!("{cost_description}; {advice}")
        } else if cost.limit() == Limit::Over {
            let pod_impact_clause = if self.setup.is_local_gateway {
                ""
            } else {
                ", so their pods may not reach its sender"
            };
            format!(
                "{cost_description}: ovs-vswitchd logs \"over {MAX_RESUBMITS} resubmit actions\", \
                 and the last routers miss the frame{pod_impact_clause}"
            )
        } else if grows_with_routers(cost) {
            cost_description
        } else if self.is_steered() {
            format!("{cost_description}, for any number of networks")
        } else {
            format!("{cost_description}, but the traced frames do not reach the routers")
        }
    }

    /// Describes the cost of requests for the node's address, if they are the bottleneck on this
    /// bridge.
    fn node_request_reason(&self) -> Option<String> {
        let cost = self.node_request?;
        let frame_cost = self.frames?;
        if frame_cost.limit() == Limit::Over || frame_cost.resubmits >= cost.resubmits {
            return None;
        }
        let cost_description = format!(
            "a request for the node's address {}",
            self.cost_description(cost)
        );
        if cost.limit() == Limit::Over {
            Some(format!(
                "{cost_description}, because every router answers it: ovs-vswitchd logs \
                 \"over {MAX_RESUBMITS} resubmit actions\", but the first replies are still sent, \
                 so pods lose no packets"
            ))
        } else if self.is_steered() || !grows_with_routers(frame_cost) {
            // Leave it to `frames_reason` to explain why the cost does not grow with the routers.
            None
        } else {
            Some(cost_description)
        }
    }
}
