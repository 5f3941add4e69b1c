//! What the agent does on each bridge, given its gate, `neighsteer pause`, and other programs that steer.

use std::{collections::BTreeMap, sync::Arc};

use crate::steering::plan::{Gates, Install};

/// Whether another program steers a bridge, according to the last check of its flows, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steerer {
    /// The bridge has not been compared with its plan yet.
    Unknown,
    /// No other program steers it.
    Us,
    /// Another program steers it, so the agent stands down.
    Other,
}

impl Steerer {
    /// The steerer after `checks` comparisons of a bridge with its plan. `standing_down` says
    /// whether the last one found another program's steering flows.
    #[must_use]
    pub const fn of(checks: u64, standing_down: bool) -> Self {
        if standing_down {
            Self::Other
        } else if checks == 0 {
            Self::Unknown
        } else {
            Self::Us
        }
    }
}

/// Everything that decides whether the agent steers, mirrors and writes static bindings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duties {
    /// The feature gates.
    pub gates: Gates,
    /// Which flows are configured.
    pub install: Install,
    /// Whether an operator has paused the agent.
    pub paused: bool,
    /// The steerer of each bridge that has gateway routers, by bridge name.
    pub steerers: BTreeMap<Arc<str>, Steerer>,
}

impl Duties {
    /// Whether the feature gate for steering is on and the agent is not paused. If not, its static bindings are deleted.
    #[must_use]
    pub const fn is_steering(&self) -> bool {
        self.gates.steering() && !self.paused
    }

    /// The gates and the install mode to plan bridges with. During a pause they give an empty plan,
    /// also with `--flows complete`.
    #[must_use]
    pub fn flows(&self) -> (Gates, Install) {
        if self.paused {
            (Gates::default(), Install::Overlay)
        } else {
            (self.gates, self.install)
        }
    }

    /// Whether the rows of a bridge's routers may be written or deleted: false if its steerer is `Other` or `Unknown`.
    /// True for a bridge that is not in `steerers`. `gates` and `paused` have no effect.
    #[must_use]
    pub fn may_change_rows(&self, bridge: &str) -> bool {
        self.steerers
            .get(bridge)
            .is_none_or(|steerer| *steerer == Steerer::Us)
    }

    /// Whether a bridge's followers get mirrored rows, relayed replies and scan limits.
    #[must_use]
    pub fn mirrors(&self, bridge: &str) -> bool {
        self.is_steering() && self.may_change_rows(bridge)
    }

    /// Whether a bridge is steered by us or is about to be, so that its first frames raise no incident.
    #[must_use]
    pub fn expects_steering(&self, bridge: &str) -> bool {
        self.is_steering() && self.steerers.get(bridge) != Some(&Steerer::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn duties(gate: bool, paused: bool) -> Duties {
        let steerers = [("new", 0, false), ("ours", 1, false), ("theirs", 1, true)];
        Duties {
            gates: Gates::new(true, gate).unwrap(),
            install: Install::Complete,
            paused,
            steerers: steerers
                .map(|(bridge, checks, down)| (bridge.into(), Steerer::of(checks, down)))
                .into(),
        }
    }

    /// For each bridge: may change rows, mirrors, expects steering.
    fn decisions(duties: &Duties) -> [[bool; 3]; 3] {
        ["new", "ours", "theirs"].map(|bridge| {
            [
                duties.may_change_rows(bridge),
                duties.mirrors(bridge),
                duties.expects_steering(bridge),
            ]
        })
    }

    #[test]
    fn rows_are_written_only_once_the_flows_show_that_no_other_program_steers() {
        assert_eq!(
            decisions(&duties(true, false)),
            [[false, false, true], [true; 3], [false; 3]]
        );
    }

    #[test]
    fn paused_or_with_the_gate_off_only_our_own_rows_are_removed() {
        for duties in [duties(true, true), duties(false, false)] {
            assert!(!duties.is_steering());
            assert_eq!(
                decisions(&duties),
                [[false; 3], [true, false, false], [false; 3]]
            );
        }
    }

    #[test]
    fn a_pause_removes_the_complete_flows_and_a_gate_that_is_off_does_not() {
        assert_eq!(
            duties(true, true).flows(),
            (Gates::default(), Install::Overlay)
        );
        assert_eq!(
            duties(false, false).flows(),
            (Gates::default(), Install::Complete)
        );
    }

    #[test]
    fn the_rows_of_a_bridge_that_is_gone_may_be_deleted() {
        assert!(duties(true, false).may_change_rows("gone"));
    }
}
