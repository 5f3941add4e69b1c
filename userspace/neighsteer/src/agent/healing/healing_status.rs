//! Per-bridge healing state and counters, as reported by `neighsteer status`.

use std::fmt;

use neighsteer_contract::words::count;
use neighsteer_ovn::{
    base::lenient::or_default,
    healing::{Frame, Repair, SilentEgressIp},
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    #[default]
    Off,
    Paused,
    /// Healing is enabled, but the agent sees neither the uplink's traffic nor packet-ins.
    Unavailable,
    Active,
}

impl fmt::Display for State {
    /// Uses the same name as the JSON representation.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Healing status for one bridge. Counters reset when the agent restarts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    #[serde(deserialize_with = "or_default")]
    pub(crate) state: State,
    /// Why the agent cannot see the uplink's traffic, so that it heals at most next hops. Set even
    /// when healing is off.
    pub(crate) reason: Option<String>,
    /// Unicast ARP requests and NS sent, including probes on behalf of the mirror and static
    /// bindings.
    pub(crate) probes: u64,
    /// Broadcast ARP requests and multicast NS sent.
    pub(crate) requests: u64,
    /// Gratuitous ARP requests and replies, and unsolicited NAs.
    pub(crate) announcements: u64,
    pub(crate) neighbor_repairs: u64,
    pub(crate) egress_ip_repairs: u64,
    pub(crate) last_repair: Option<Repair>,
    /// When `last_repair` was complete, in ms since the epoch.
    pub(crate) last_repair_ms: Option<i64>,
    pub(crate) silent_egress_ips: Vec<SilentEgressIp>,
}

impl Status {
    pub(super) fn count_frames(&mut self, frames: &[Frame]) {
        for frame in frames {
            match frame {
                Frame::Probe(..) | Frame::OwnerProbe(..) | Frame::ProbeFrom(..) => self.probes += 1,
                Frame::Request(_) | Frame::OwnerRequest(_) => self.requests += 1,
                Frame::Announcement(_) | Frame::GratuitousReply(_) => self.announcements += 1,
                Frame::ReplyToRouter(..)
                | Frame::ReplyToHost(..)
                | Frame::SolicitationToRouter(..) => {}
            }
        }
    }

    pub(super) const fn count_repair(&mut self, repair: Repair, wall_ms: i64) {
        if repair.is_egress_ip {
            self.egress_ip_repairs += 1;
        } else {
            self.neighbor_repairs += 1;
        }
        self.last_repair = Some(repair);
        self.last_repair_ms = Some(wall_ms);
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.state)?;
        match (&self.reason, self.state) {
            (None, _) => {}
            (Some(reason), State::Active) => write!(f, ", for next hops only: {reason}")?,
            (Some(reason), _) => {
                write!(f, "; stale MACs cannot be detected on the uplink: {reason}")?;
            }
        }
        if let Some(last) = &self.last_repair {
            let repairs = self.neighbor_repairs + self.egress_ip_repairs;
            write!(
                f,
                "; {}, most recently for {} (to {})",
                count(repairs as usize, "repair"),
                last.address,
                last.new_mac
            )?;
            if let Some(Ok(time)) = self.last_repair_ms.map(jiff::Timestamp::from_millisecond) {
                write!(f, " at {}", time.strftime("%Y-%m-%d %H:%M:%S UTC"))?;
            }
        }
        Ok(())
    }
}
