//! Whether a bridge needs steering. The agent, its commands and the plugin share this rule.
//!
//! Without steering, each gateway router gets its own copy of an ARP or NDP frame. The copies meet two limits: OVN's
//! meter, which all routers share, and Open vSwitch's limit of resubmits for one frame.

#[cfg(test)]
mod tests;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    List, Text,
    audit::{Limit, RESUBMIT_LIMIT},
};

const LIMIT: usize = RESUBMIT_LIMIT as usize;
/// The percentage of a limit from which a bridge is near it.
const NEAR: usize = 80;
/// The usual resubmits of one router's copy of a reply or an announcement.
const USUAL_COPY: usize = 65;
/// The usual resubmits of one router's copy of a request for the node's address, with the router's answer.
const USUAL_ANSWER: usize = 121;

/// All that the rule needs to know about a bridge.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// The number of gateway routers on the bridge.
    pub routers: usize,
    /// Whether the bridge is steered; `None` if its flows are not known.
    pub is_steered: Option<bool>,
    pub meter: Meter,
    /// The most expensive frame that routers must get; `None` if none was traced.
    pub frames: Option<Cost>,
    /// The most expensive request for an address of the node, which every router may answer.
    pub node_request: Option<Cost>,
    /// Whether the costs are estimates, and not from traces.
    pub is_estimate: bool,
    /// What to do, if localnet ports take most resubmits of `frames`. Steering does not save those.
    pub localnet_advice: Option<String>,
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

/// The verdict on one bridge.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct Need<T = Text> {
    pub answer: Answer,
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
    fn estimate(routers: usize, each: usize) -> Self {
        Self {
            resubmits: routers.saturating_mul(each),
            room: Some((LIMIT / each).saturating_sub(routers)),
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
    /// A bridge of which only the databases are known.
    #[must_use]
    pub fn estimated(routers: usize, meter: Meter) -> Self {
        Self {
            routers,
            is_steered: None,
            meter,
            frames: Some(Cost::estimate(routers, USUAL_COPY)),
            node_request: Some(Cost::estimate(routers, USUAL_ANSWER)),
            is_estimate: true,
            localnet_advice: None,
        }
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
        let reasons = [
            self.meter_reason(),
            Some(self.frames_reason()),
            self.request_reason(),
        ];
        let capacity = match self.meter {
            _ if self.is_steered() => None,
            Meter::Unlimited => Some(self.routers),
            meter => meter.capacity(),
        };
        Need {
            answer,
            summary: self.summary(answer, room),
            reasons: reasons.into_iter().flatten().collect(),
            room,
            routers: self.routers,
            routers_within_meter: capacity.map(|capacity| capacity.min(self.routers)),
            meter_rate: match self.meter {
                Meter::Packets { rate, .. } => Some(rate),
                Meter::NotRead | Meter::Unlimited => None,
            },
            node_request_resubmits: self.node_request.map(|cost| cost.resubmits.min(LIMIT)),
        }
    }

    fn is_steered(&self) -> bool {
        self.is_steered == Some(true)
    }

    fn answer(&self) -> Answer {
        let (capacity, frames) = (self.meter.capacity(), self.frames.map(Cost::limit));
        let is_curable = self.localnet_advice.is_none();
        let is_close = |cost: Option<Cost>| cost.is_some_and(|cost| cost.limit() != Limit::Below);
        if self.is_steered() {
            Answer::Steered
        } else if capacity.is_some_and(|capacity| self.routers > capacity)
            || frames == Some(Limit::Over) && is_curable
        {
            Answer::Yes
        } else if frames == Some(Limit::Over) {
            Answer::NoCure
        } else if capacity.is_some_and(|capacity| is_near(self.routers, capacity))
            || is_curable && (is_close(self.frames) || is_close(self.node_request))
        {
            Answer::Soon
        } else if self.meter == Meter::NotRead || self.frames.is_none_or(|cost| cost.room.is_none())
        {
            Answer::Unknown
        } else {
            Answer::No
        }
    }

    fn room(&self) -> Option<usize> {
        let by_meter = (self.meter.capacity()).map(|all| all.saturating_sub(self.routers));
        let costs = self.frames.iter().chain(&self.node_request);
        let by_resubmits = costs.filter_map(|cost| match cost.limit() {
            Limit::Over => Some(0),
            _ => cost.room,
        });
        by_resubmits.chain(by_meter).min()
    }

    fn summary(&self, answer: Answer, room: Option<usize>) -> String {
        let room = match room {
            None => String::new(),
            Some(0) => ": it has no room for another network".to_owned(),
            Some(1) => ": it has room for one more network".to_owned(),
            Some(more) => format!(": it has room for about {more} more networks"),
        };
        let unless = match self.is_steered {
            None => ", unless it is steered already",
            Some(_) => "",
        };
        match (answer, self.frames.map(Cost::limit)) {
            (Answer::Yes, _) => format!("needs steering{unless}"),
            (Answer::Soon, _) => format!("needs steering soon{unless}{room}"),
            (Answer::No, _) => format!("does not need steering{room}"),
            (Answer::NoCure, _) => {
                "is over the resubmit limit, and steering does not cure that".to_owned()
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

    fn meter_reason(&self) -> Option<String> {
        let routers = self.routers;
        let (rate, capacity) = match self.meter {
            _ if self.is_steered() => return None,
            Meter::NotRead => return Some("OVN's meter was not checked".to_owned()),
            Meter::Unlimited => return Some("no meter of OVN limits announcements".to_owned()),
            Meter::Packets { rate, .. } => (rate, self.meter.capacity()?),
        };
        let meter = format!("OVN's meter of {rate} packets a second");
        Some(match routers.saturating_sub(capacity) {
            0 => format!(
                "{meter} lets up to {capacity} gateway routers follow one announcement, and the bridge has {routers}"
            ),
            missed => format!(
                "{meter} lets only {capacity} of {routers} gateway routers follow one announcement: after a failover, the \
                 pods of {missed} network{} send to the old MAC, which can last for minutes",
                if missed == 1 { "" } else { "s" }
            ),
        })
    }

    fn takes(&self, cost: Cost) -> String {
        let resubmits = cost.resubmits;
        match (cost.limit(), self.is_estimate) {
            (Limit::Over, false) => format!("needs more than {LIMIT} resubmits"),
            (Limit::Over, true) => format!("needs more than {LIMIT} resubmits (an estimate)"),
            (_, false) => format!("takes up to {resubmits} of {LIMIT} resubmits"),
            (_, true) => format!("takes about {resubmits} of {LIMIT} resubmits (an estimate)"),
        }
    }

    fn frames_reason(&self) -> String {
        let Some(cost) = self.frames else {
            return "resubmits were not checked: no frame was traced".to_owned();
        };
        let takes = format!("a frame for the gateway routers {}", self.takes(cost));
        match (cost.limit(), &self.localnet_advice) {
            (Limit::Over | Limit::Near, Some(advice)) => format!("{takes}; {advice}"),
            (Limit::Over, None) => format!(
                "{takes}: ovs-vswitchd logs \"over {LIMIT} resubmit actions\", the last routers miss the frame, and their \
                 pods may not reach its sender"
            ),
            _ if cost.room.is_some() => takes,
            _ if self.is_steered() => format!("{takes}, for any number of networks"),
            _ => format!("{takes}, but the traced frames do not reach the routers"),
        }
    }

    fn request_reason(&self) -> Option<String> {
        let cost = self.node_request?;
        let takes = format!("a request for the node's address {}", self.takes(cost));
        match cost.limit() {
            Limit::Over => Some(format!(
                "{takes}, because every router answers it: ovs-vswitchd logs \"over {LIMIT} resubmit actions\", but the first \
                 answers still leave, so pods lose no packet by that"
            )),
            _ => (!self.is_steered()).then_some(takes),
        }
    }
}

/// Whether `used` is at least 80 % of `limit`.
#[must_use]
pub const fn is_near(used: usize, limit: usize) -> bool {
    used.saturating_mul(100) >= limit.saturating_mul(NEAR)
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
        (self.reasons.iter()).try_for_each(|reason| write!(f, "; {reason}"))
    }
}
