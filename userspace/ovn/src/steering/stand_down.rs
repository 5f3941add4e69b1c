//! Decides whether the agent should be active on each bridge, based on the feature gate,
//! `neighsteer pause`, and whether another program is already steering.

use std::{collections::BTreeMap, sync::Arc};

use crate::steering::plan::{Gates, Install};

/// Who is steering a bridge, according to the latest check of its flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steerer {
    /// The bridge's flows have not been checked yet.
    Unknown,
    /// No other program steers it.
    Us,
    /// Another program steers it, so the agent stands down.
    Other,
}

impl Steerer {
    /// Determines the steerer from the number of completed flow checks. `standing_down` is `true`
    /// if the latest check found another program's steering flows.
    #[must_use]
    pub const fn from_checks(checks: u64, standing_down: bool) -> Self {
        if standing_down {
            Self::Other
        } else if checks == 0 {
            Self::Unknown
        } else {
            Self::Us
        }
    }
}

/// The inputs that determine whether the agent steers, mirrors and writes static bindings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatingState {
    /// The feature gates.
    pub gates: Gates,
    /// Which flows are configured.
    pub install: Install,
    /// Whether an operator has paused the agent.
    pub paused: bool,
    /// The steerer of each bridge that has gateway routers, by bridge name.
    pub steerers: BTreeMap<Arc<str>, Steerer>,
}

impl OperatingState {
    /// Whether steering is enabled and the agent is not paused. Otherwise, the agent deletes its
    /// static bindings.
    #[must_use]
    pub const fn is_steering(&self) -> bool {
        self.gates.steering() && !self.paused
    }

    /// Returns the gates and install mode to use for planning. While paused, these produce an empty
    /// plan even with `--flows complete`.
    #[must_use]
    pub fn flows(&self) -> (Gates, Install) {
        if self.paused {
            (Gates::default(), Install::Overlay)
        } else {
            (self.gates, self.install)
        }
    }

    /// Whether we may write or delete rows for the routers on `bridge`. This is `true` if the
    /// steerer is `Us` or the bridge is not in `steerers`, regardless of `gates` and `paused`.
    #[must_use]
    pub fn may_change_rows(&self, bridge: &str) -> bool {
        self.steerers
            .get(bridge)
            .is_none_or(|steerer| *steerer == Steerer::Us)
    }

    /// Whether mirroring, reply relaying and scan limits are active for the followers on `bridge`.
    #[must_use]
    pub fn mirrors(&self, bridge: &str) -> bool {
        self.is_steering() && self.may_change_rows(bridge)
    }

    /// Whether we are steering `bridge` or are about to. This avoids raising incidents for the
    /// first frames on a bridge.
    #[must_use]
    pub fn expects_steering(&self, bridge: &str) -> bool {
        self.is_steering() && self.steerers.get(bridge) != Some(&Steerer::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An active agent with an unchecked bridge, a bridge of its own and one steered by others.
    fn active() -> OperatingState {
        let after_checks = |checks| Steerer::from_checks(checks, false);
        let network_segmentation = true;
        let steering = true;
        let standing_down = true;
        OperatingState {
            gates: Gates::new(network_segmentation, steering).unwrap(),
            install: Install::Complete,
            paused: false,
            steerers: [
                ("new".into(), after_checks(0)),
                ("ours".into(), after_checks(1)),
                ("theirs".into(), Steerer::from_checks(1, standing_down)),
            ]
            .into(),
        }
    }

    fn paused() -> OperatingState {
        OperatingState {
            paused: true,
            ..active()
        }
    }

    fn gate_off() -> OperatingState {
        OperatingState {
            gates: Gates::default(),
            ..active()
        }
    }

    /// Returns the test bridges for which `predicate` holds.
    fn bridges_where(predicate: impl Fn(&str) -> bool) -> Vec<&'static str> {
        ["new", "ours", "theirs"]
            .into_iter()
            .filter(|bridge| predicate(bridge))
            .collect()
    }

    #[test]
    fn rows_are_only_written_after_ruling_out_foreign_steering() {
        let state = active();
        assert_eq!(
            bridges_where(|bridge| state.may_change_rows(bridge)),
            ["ours"]
        );
        assert_eq!(bridges_where(|bridge| state.mirrors(bridge)), ["ours"]);
        assert_eq!(
            bridges_where(|bridge| state.expects_steering(bridge)),
            ["new", "ours"]
        );
    }

    #[test]
    fn paused_or_disabled_agent_only_removes_its_own_rows() {
        for state in [paused(), gate_off()] {
            assert!(!state.is_steering());
            assert_eq!(
                bridges_where(|bridge| state.may_change_rows(bridge)),
                ["ours"]
            );
            assert!(bridges_where(|bridge| state.mirrors(bridge)).is_empty());
            assert!(bridges_where(|bridge| state.expects_steering(bridge)).is_empty());
        }
    }

    #[test]
    fn pausing_removes_complete_flows_but_disabling_gate_does_not() {
        assert_eq!(paused().flows(), (Gates::default(), Install::Overlay));
        assert_eq!(gate_off().flows(), (Gates::default(), Install::Complete));
    }

    #[test]
    fn rows_for_removed_bridge_may_be_deleted() {
        assert!(active().may_change_rows("gone"));
    }
}
