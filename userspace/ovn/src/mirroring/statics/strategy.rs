//! Decides whether followers use static bindings for node IPs or resolve nodes on demand, based on
//! the OVN version and the number of rows.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::model::rows::Rows;

/// How followers obtain the MACs for node IPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Every follower has a static binding for each node IP, which never ages.
    #[default]
    Static,
    /// Each gateway router resolves a node by ARP or NDP when it needs it.
    Asked,
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Static => "static",
            Self::Asked => "asked",
        })
    }
}

/// The reason a [`Strategy`] was chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "why")]
pub enum StrategyReason {
    /// `--node-bindings asked` is configured.
    #[error("--node-bindings is set to `asked`")]
    Configured,
    /// This northd version scales linearly with the number of static bindings, so no limit applies.
    #[error("--node-bindings is set to `static`, and OVN {version} does not need a row limit")]
    NewOvn {
        /// `northd_internal_version`.
        version: String,
    },
    /// The static bindings are within the limit.
    #[error("{rows} static bindings are within the limit of {bound}")]
    FewRows {
        /// How many rows are wanted.
        rows: usize,
        /// The effective limit, which is 20% below the configured one if the strategy was `asked`.
        bound: usize,
    },
    /// The static bindings exceed the limit, and this northd version may scale quadratically.
    #[error(
        "{rows} static bindings exceed the limit of {bound}, and {} (this is fixed in OVN 25.03)",
        slowdown_text(version.as_deref())
    )]
    ManyRows {
        /// How many rows are wanted.
        rows: usize,
        /// The effective limit, which is 20% below the configured one if the strategy was `asked`.
        bound: usize,
        /// `northd_internal_version`, if it is known.
        version: Option<String>,
    },
}

/// The part of the `ManyRows` message that depends on whether the OVN version is known.
fn slowdown_text(version: Option<&str>) -> String {
    match version {
        Some(version) => format!("OVN {version} slows down quadratically as more are added"),
        None => "OVN, whose version is unknown, may slow down quadratically as more are added"
            .to_owned(),
    }
}

/// The version of the northd that was last active, such as `25.03.0-20.41.0-76.8`
/// (`NB_Global.options:northd_internal_version`).
#[must_use]
pub fn northd_version(rows: &Rows) -> Option<&Arc<str>> {
    rows.nb_global
        .values()
        .find_map(|root| root.options.get("northd_internal_version"))
}

/// Chooses between static bindings and on-demand resolution, and returns the reason.
///
/// `configured` is `--node-bindings`, `rows` is the number of static bindings needed, and `limit`
/// applies before OVN 25.03. A missing or invalid `version` is treated as old,
/// because on-demand resolution works everywhere, whereas too many static bindings make an old
/// northd unusable.
///
/// `current` is the active strategy and provides hysteresis. Static bindings are only re-enabled at
/// 20% below the limit, so that adding or removing one node does not rewrite everything.
#[must_use]
pub fn strategy(
    configured: Strategy,
    version: Option<&str>,
    rows: usize,
    limit: usize,
    current: Option<Strategy>,
) -> (Strategy, StrategyReason) {
    if configured == Strategy::Asked {
        return (configured, StrategyReason::Configured);
    }
    if let Some(version) = version.filter(|version| scales_linearly(version)) {
        let version = version.to_owned();
        return (Strategy::Static, StrategyReason::NewOvn { version });
    }

    let effective_limit = match current {
        Some(Strategy::Asked) => limit - limit / 5,
        _ => limit,
    };
    if rows <= effective_limit {
        (
            Strategy::Static,
            StrategyReason::FewRows {
                rows,
                bound: effective_limit,
            },
        )
    } else {
        let version = version.map(str::to_owned);
        let reason = StrategyReason::ManyRows {
            rows,
            bound: effective_limit,
            version,
        };
        (Strategy::Asked, reason)
    }
}

/// Returns whether northd scales linearly with the number of static bindings. This is the case
/// since OVN 25.03, which uses the same UUID for a static binding in both databases.
#[must_use]
pub fn scales_linearly(version: &str) -> bool {
    let mut parts = version.trim().split(['.', '-']);
    let mut next_number = || parts.next()?.parse::<u32>().ok();
    let year = next_number();
    let month = next_number();
    match (year, month) {
        (Some(year), Some(month)) => (year, month) >= (25, 3),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(version: Option<&str>, rows: usize, current: Option<Strategy>) -> Strategy {
        let (chosen, _) = strategy(Strategy::Static, version, rows, 5_000, current);
        chosen
    }

    #[test]
    fn row_limit_applies_unless_northd_scales_linearly() {
        for version in ["25.03.0-20.41.0-76.8", "25.09.1", "26.03.0-21.0.0-80.0"] {
            assert_eq!(choose(Some(version), 250_000, None), Strategy::Static);
        }
        for version in [
            "23.03.1-20.27.4-70.6",
            "24.09.2-20.37.0-77.6",
            "25",
            "main",
            "",
            "v25.3",
        ] {
            assert_eq!(
                choose(Some(version), 5_001, None),
                Strategy::Asked,
                "{version}"
            );
            assert_eq!(
                choose(Some(version), 5_000, None),
                Strategy::Static,
                "{version}"
            );
        }
        assert_eq!(choose(None, 5_001, None), Strategy::Asked);
        assert_eq!(choose(None, 10, None), Strategy::Static);
    }

    #[test]
    fn strategy_does_not_flap_around_limit() {
        let old = Some("23.03.1-20.27.4-70.6");
        let mut current = None;
        let mut seen = Vec::new();
        for rows in [4_900, 5_100, 4_900, 5_100, 4_001, 4_000, 5_000, 5_001] {
            let chosen = choose(old, rows, current);
            current = Some(chosen);
            seen.push(chosen);
        }
        use Strategy::{Asked, Static};
        let expected = [Static, Asked, Asked, Asked, Asked, Static, Static, Asked];
        assert_eq!(seen, expected);
    }

    #[test]
    fn reason_displays_as_sentence() {
        let reason = |version| {
            let (_, why) = strategy(Strategy::Static, version, 9_000, 5_000, None);
            why.to_string()
        };
        assert_eq!(
            reason(Some("25.03.0-20.41.0-76.8")),
            "--node-bindings is set to `static`, and OVN 25.03.0-20.41.0-76.8 does not need a \
             row limit"
        );
        assert_eq!(
            reason(None),
            "9000 static bindings exceed the limit of 5000, and OVN, whose version is unknown, \
             may slow down quadratically as more are added (this is fixed in OVN 25.03)"
        );
    }
}
