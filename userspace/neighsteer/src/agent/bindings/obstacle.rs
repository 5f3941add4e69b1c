//! Decides when an agent that runs cannot mirror, and so must stop steering. Pure.
//!
//! Time is counted in ticks of one second, so that a stall of the agent itself uses up no grace period.

use std::fmt;

/// A heartbeat is due this many ticks after the last answer.
const HEARTBEAT_TICKS: u32 = 2;
/// For how many ticks longer than the grace period a server may be busy.
const BUSY_TICKS: u32 = 7;
/// For how many ticks a refused write counts. The mirror tries again after at most 30 s.
const REFUSAL_TICKS: u32 = 40;

/// Why the followers of a steered bridge would miss a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Disconnected,
    NoLock,
    Silent,
    Refused(String),
    NoPacketIns,
    /// The named database is disconnected, and the bridge has a router that the agent does not know.
    UnknownRouter(&'static str),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disconnected => f.write_str("it has no connection to the southbound database"),
            Self::NoLock => f.write_str("another client holds its lock in the southbound database, or the database is read-only"),
            Self::Silent => {
                f.write_str("the southbound database completes none of its transactions")
            }
            Self::Refused(error) => {
                write!(f, "the southbound database refuses its writes: {error}")
            }
            Self::NoPacketIns => {
                f.write_str("the bridge accepts no OpenFlow connection for packet-ins")
            }
            Self::UnknownRouter(database) => write!(
                f,
                "the bridge has a new gateway router, and the agent has no connection to database {database}"
            ),
        }
    }
}

/// Writes that the server has refused in a row, although no row was at fault.
#[derive(Debug)]
struct Refusals {
    error: String,
    /// The ticks of the first and the last refusal.
    first: u32,
    last: u32,
}

/// The recent history of the mirrors' southbound connection.
#[derive(Debug, Default)]
pub(crate) struct WriteHealth {
    tick: u32,
    /// What keeps the mirrors from sending transactions, and since which tick.
    blocked: Option<(Obstacle, u32)>,
    answered: u32,
    heartbeat_sent: u32,
    refusals: Option<Refusals>,
}

impl WriteHealth {
    pub(crate) const fn tick(&mut self) {
        self.tick = self.tick.saturating_add(1);
    }

    pub(crate) fn set_connection(&mut self, is_connected: bool, has_lock: bool) {
        let since = self.blocked.as_ref().map_or(self.tick, |(_, since)| *since);
        self.blocked = match (is_connected, has_lock) {
            (true, true) => None,
            (true, false) => Some((Obstacle::NoLock, since)),
            (false, _) => Some((Obstacle::Disconnected, since)),
        };
        if !is_connected {
            self.refusals = None;
        }
    }

    /// Whether to send a heartbeat now. At most one is due in each tick.
    pub(crate) const fn take_heartbeat(&mut self) -> bool {
        let is_due = self.blocked.is_none()
            && self.tick - self.answered >= HEARTBEAT_TICKS
            && self.heartbeat_sent < self.tick;
        if is_due {
            self.heartbeat_sent = self.tick;
        }
        is_due
    }

    pub(crate) const fn heartbeat_answered(&mut self) {
        self.answered = self.tick;
    }

    pub(crate) fn committed(&mut self) {
        self.answered = self.tick;
        self.refusals = None;
    }

    pub(crate) fn refused(&mut self, error: String) {
        self.refusals = Some(Refusals {
            error,
            first: self
                .recent_refusals()
                .map_or(self.tick, |refusals| refusals.first),
            last: self.tick,
        });
    }

    fn recent_refusals(&self) -> Option<&Refusals> {
        let refusals = self.refusals.as_ref();
        refusals.filter(|refusals| self.tick - refusals.last < REFUSAL_TICKS)
    }

    /// What has kept the mirrors from writing for longer than `grace` ticks.
    pub(crate) fn obstacle(&self, grace: u32) -> Option<Obstacle> {
        let is_silent = self.tick - self.answered >= grace + BUSY_TICKS;
        match &self.blocked {
            Some((obstacle, since)) if is_silent || self.tick - since > grace => {
                Some(obstacle.clone())
            }
            _ if is_silent => Some(Obstacle::Silent),
            _ => {
                let refusals = self.recent_refusals()?;
                let has_lasted = refusals.last - refusals.first >= grace;
                has_lasted.then(|| Obstacle::Refused(refusals.error.clone()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays `event` after each tick, and returns the first obstacle with its tick.
    fn first_obstacle(event: impl Fn(&mut WriteHealth, u32)) -> Option<(u32, Obstacle)> {
        let mut health = WriteHealth::default();
        (1..=100).find_map(|tick| {
            health.tick();
            event(&mut health, tick);
            Some((
                tick,
                health.obstacle(crate::agent::config::DEFAULT_MIRROR_GRACE)?,
            ))
        })
    }

    fn answer(health: &mut WriteHealth) {
        if health.take_heartbeat() {
            health.heartbeat_answered();
        }
    }

    #[test]
    fn restarts_of_the_server_are_no_obstacle() {
        let obstacle = first_obstacle(|health, tick| {
            health.set_connection(tick % 10 < 6, tick % 10 < 6);
            answer(health);
        });
        assert_eq!(obstacle, None);
    }

    #[test]
    fn a_lock_that_stays_away_after_a_reconnect_gets_no_second_grace_period() {
        let obstacle = first_obstacle(|health, tick| {
            health.set_connection(!(10..13).contains(&tick), tick < 10);
            answer(health);
        });
        assert_eq!(obstacle, Some((16, Obstacle::NoLock)));
    }

    #[test]
    fn a_silent_server_is_an_obstacle_within_15_seconds_also_if_the_connection_then_ends() {
        assert_eq!(first_obstacle(|_, _| {}), Some((12, Obstacle::Silent)));
        let obstacle = first_obstacle(|health, tick| health.set_connection(tick < 10, tick < 10));
        assert_eq!(obstacle, Some((12, Obstacle::Disconnected)));
    }

    #[test]
    fn only_refusals_that_go_on_are_an_obstacle() {
        let refusing_at = |ticks: &[u32]| {
            first_obstacle(|health, tick| {
                answer(health);
                if ticks.contains(&tick) {
                    health.refused("disk full".to_owned());
                }
            })
        };
        assert_eq!(refusing_at(&[1, 2, 60]), None);
        let refused = Obstacle::Refused("disk full".to_owned());
        assert_eq!(refusing_at(&[1, 2, 4, 8]), Some((8, refused)));
    }
}
