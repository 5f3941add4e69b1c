//! Detects when a running agent can no longer mirror and must therefore stop steering. This module
//! does no I/O.
//!
//! Time is measured in one-second ticks so that a stall in the agent itself doesn't consume the
//! grace period.

use std::fmt;

/// Ticks to wait after the last response before sending a heartbeat.
const HEARTBEAT_TICKS: u32 = 2;
/// Extra ticks allowed for a busy server, on top of the grace period.
const BUSY_TICKS: u32 = 7;
/// How long a rejected write is remembered. The mirror retries within 30 s.
const REFUSAL_TICKS: u32 = 40;

/// A condition that would cause followers on a steered bridge to miss a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Disconnected,
    /// The agent doesn't hold the southbound lock.
    NoLock,
    Unresponsive,
    /// The server keeps rejecting writes with this error.
    Refused(String),
    /// The bridge is not accepting OpenFlow connections for packet-ins.
    NoPacketIns,
    /// The given database is disconnected, and the bridge has a router the agent hasn't seen.
    UnknownRouter(&'static str),
}

/// Each message follows "the agent cannot mirror: ".
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disconnected => f.write_str("it has no connection to the southbound database"),
            Self::NoLock => f.write_str(
                "another client holds the agent's lock in the southbound database, \
                 or the database is read-only",
            ),
            Self::Unresponsive => {
                f.write_str("the southbound database is not completing the agent's transactions")
            }
            Self::Refused(error) => {
                write!(
                    f,
                    "the southbound database refuses the agent's writes: {error}"
                )
            }
            Self::NoPacketIns => {
                f.write_str("the bridge is not accepting OpenFlow connections for packet-ins")
            }
            Self::UnknownRouter(database) => write!(
                f,
                "the bridge has a new gateway router, and the agent has no connection to \
                 database {database}"
            ),
        }
    }
}

/// A run of consecutive writes that the server rejected for reasons unrelated to the rows.
#[derive(Debug)]
struct Refusals {
    error: String,
    /// When the first and last rejections happened, in ticks.
    first_tick: u32,
    last_tick: u32,
}

/// Tracks the health of the southbound connection used by the mirrors.
#[derive(Debug, Default)]
pub(crate) struct WriteHealth {
    tick: u32,
    /// The condition blocking transactions and the tick at which it began.
    blocked: Option<(Obstacle, u32)>,
    last_response_tick: u32,
    last_heartbeat_tick: u32,
    refusals: Option<Refusals>,
}

impl WriteHealth {
    pub(crate) const fn tick(&mut self) {
        self.tick = self.tick.saturating_add(1);
    }

    pub(crate) fn set_connection(&mut self, is_connected: bool, has_lock: bool) {
        let blocked_at = self
            .blocked
            .as_ref()
            .map_or(self.tick, |(_, blocked_at)| *blocked_at);
        self.blocked = match (is_connected, has_lock) {
            (true, true) => None,
            (true, false) => Some((Obstacle::NoLock, blocked_at)),
            (false, _) => Some((Obstacle::Disconnected, blocked_at)),
        };
        if !is_connected {
            self.refusals = None;
        }
    }

    /// Returns `true` if a heartbeat should be sent now, at most once per tick.
    pub(crate) const fn start_heartbeat_if_due(&mut self) -> bool {
        let is_due = self.blocked.is_none()
            && self.tick - self.last_response_tick >= HEARTBEAT_TICKS
            && self.last_heartbeat_tick < self.tick;
        if is_due {
            self.last_heartbeat_tick = self.tick;
        }
        is_due
    }

    pub(crate) const fn on_heartbeat_response(&mut self) {
        self.last_response_tick = self.tick;
    }

    pub(crate) fn on_commit(&mut self) {
        self.last_response_tick = self.tick;
        self.refusals = None;
    }

    pub(crate) fn on_refusal(&mut self, error: String) {
        self.refusals = Some(Refusals {
            error,
            first_tick: self
                .recent_refusals()
                .map_or(self.tick, |refusals| refusals.first_tick),
            last_tick: self.tick,
        });
    }

    fn recent_refusals(&self) -> Option<&Refusals> {
        self.refusals
            .as_ref()
            .filter(|refusals| self.tick - refusals.last_tick < REFUSAL_TICKS)
    }

    /// Returns the obstacle, if any, that has blocked writes for more than `grace` ticks.
    pub(crate) fn obstacle(&self, grace: u32) -> Option<Obstacle> {
        let is_unresponsive = self.tick - self.last_response_tick >= grace + BUSY_TICKS;
        if let Some((obstacle, blocked_at)) = &self.blocked
            && (is_unresponsive || self.tick - blocked_at > grace)
        {
            return Some(obstacle.clone());
        }
        if is_unresponsive {
            return Some(Obstacle::Unresponsive);
        }
        let refusals = self.recent_refusals()?;
        let is_persistent = refusals.last_tick - refusals.first_tick >= grace;
        is_persistent.then(|| Obstacle::Refused(refusals.error.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `event` after every tick, and returns the first obstacle and the tick at which it
    /// appeared.
    fn first_obstacle(event: impl Fn(&mut WriteHealth, u32)) -> Option<(u32, Obstacle)> {
        let mut health = WriteHealth::default();
        (1..=100).find_map(|tick| {
            health.tick();
            event(&mut health, tick);
            let obstacle = health.obstacle(crate::agent::config::DEFAULT_MIRROR_GRACE)?;
            Some((tick, obstacle))
        })
    }

    fn answer_heartbeat(health: &mut WriteHealth) {
        if health.start_heartbeat_if_due() {
            health.on_heartbeat_response();
        }
    }

    #[test]
    fn server_restarts_are_tolerated() {
        let obstacle = first_obstacle(|health, tick| {
            // The server is down for four of every ten ticks.
            let is_up = tick % 10 < 6;
            health.set_connection(is_up, is_up);
            answer_heartbeat(health);
        });
        assert_eq!(obstacle, None);
    }

    #[test]
    fn reconnect_without_lock_does_not_reset_grace_period() {
        let obstacle = first_obstacle(|health, tick| {
            let is_connected = !(10..13).contains(&tick);
            let has_lock = tick < 10;
            health.set_connection(is_connected, has_lock);
            answer_heartbeat(health);
        });
        // The grace period of five ticks runs from the disconnect at tick 10.
        assert_eq!(obstacle, Some((16, Obstacle::NoLock)));
    }

    #[test]
    fn silent_server_is_detected_within_15s_despite_disconnect() {
        let never_respond = |_: &mut WriteHealth, _: u32| {};
        // Tick 12 is the grace period plus `BUSY_TICKS`.
        assert_eq!(
            first_obstacle(never_respond),
            Some((12, Obstacle::Unresponsive))
        );
        let obstacle = first_obstacle(|health, tick| {
            let is_up = tick < 10;
            health.set_connection(is_up, is_up);
        });
        assert_eq!(obstacle, Some((12, Obstacle::Disconnected)));
    }

    #[test]
    fn only_persistent_refusals_are_reported() {
        let refuse_at_ticks = |ticks: &[u32]| {
            first_obstacle(|health, tick| {
                answer_heartbeat(health);
                if ticks.contains(&tick) {
                    health.on_refusal("disk full".to_owned());
                }
            })
        };
        // The first two refusals are forgotten by tick 60.
        assert_eq!(refuse_at_ticks(&[1, 2, 60]), None);
        let refused = Obstacle::Refused("disk full".to_owned());
        assert_eq!(refuse_at_ticks(&[1, 2, 4, 8]), Some((8, refused)));
    }
}
