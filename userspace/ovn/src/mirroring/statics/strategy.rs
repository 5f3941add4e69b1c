//! Decides whether followers get static bindings of node IPs, or resolve nodes themselves.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::model::rows::Rows;

/// How followers know node IPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Northbound `Static_MAC_Binding` rows, which never age.
    #[default]
    Static,
    /// No static bindings: each gateway router resolves a node when it needs it.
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

/// The default limit of static bindings before OVN 25.03. With 10,000 rows, one loop of such a northd
/// takes four seconds; with 50,000, a hundred.
pub const BOUND: usize = 5_000;

/// Why followers get static bindings for node IPs, or resolve nodes themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "why")]
pub enum Why {
    /// `--node-bindings asked` is configured.
    #[error("--node-bindings is asked")]
    Configured,
    /// This northd's time grows only linearly with the static bindings, so there is no limit.
    #[error("--node-bindings is static, and OVN {version} needs no limit of rows")]
    NewOvn {
        /// `northd_internal_version`.
        version: String,
    },
    /// The static bindings are within the limit.
    #[error("{rows} static bindings are within the bound of {bound}")]
    FewRows {
        /// How many rows are wanted.
        rows: usize,
        /// The limit in effect: a fifth below the configured one if the strategy was `asked`.
        bound: usize,
    },
    /// The static bindings exceed the limit, and this northd's time may grow with their square.
    #[error(
        "{rows} static bindings are beyond the bound of {bound}, and {} slows down with the square of their number (OVN 25.03 does not)",
        version_text(version.as_deref())
    )]
    ManyRows {
        /// How many rows are wanted.
        rows: usize,
        /// The limit in effect: a fifth below the configured one if the strategy was `asked`.
        bound: usize,
        /// `northd_internal_version`, if it is known.
        version: Option<String>,
    },
}

fn version_text(version: Option<&str>) -> String {
    version.map_or_else(
        || "OVN of an unknown version perhaps".to_owned(),
        |version| format!("OVN {version}"),
    )
}

/// The version of the northd that was last active, such as `25.03.0-20.41.0-76.8`
/// (`NB_Global.options:northd_internal_version`).
#[must_use]
pub fn northd_version(rows: &Rows) -> Option<&Arc<str>> {
    let mut roots = rows.nb_global.values();
    roots.find_map(|root| root.options.get("northd_internal_version"))
}

/// Whether followers get static bindings for node IPs or resolve nodes themselves, and why.
///
/// `wanted` is the configured strategy, `rows` the number of static bindings that it needs, and `bound`
/// their limit before OVN 25.03. A missing or unreadable `version` counts as old: routers can
/// resolve nodes with any version, while many static bindings make an old northd useless. `current` is
/// the strategy in force: static bindings come back only if they are a fifth below the limit, so that
/// one node more or less does not rewrite everything.
#[must_use]
pub fn strategy(
    wanted: Strategy,
    version: Option<&str>,
    rows: usize,
    bound: usize,
    current: Option<Strategy>,
) -> (Strategy, Why) {
    if wanted == Strategy::Asked {
        return (wanted, Why::Configured);
    }
    if let Some(version) = version.filter(|version| is_linear(version)) {
        let version = version.to_owned();
        return (Strategy::Static, Why::NewOvn { version });
    }
    let bound = match current {
        Some(Strategy::Asked) => bound - bound / 5,
        _ => bound,
    };
    if rows <= bound {
        (Strategy::Static, Why::FewRows { rows, bound })
    } else {
        let version = version.map(str::to_owned);
        let why = Why::ManyRows {
            rows,
            bound,
            version,
        };
        (Strategy::Asked, why)
    }
}

/// Whether northd's time grows only linearly with the static bindings. It does from OVN 25.03 on, which
/// gives a static binding the same UUID in both databases.
fn is_linear(version: &str) -> bool {
    let mut parts = version.trim().split(['.', '-']);
    let mut number = || parts.next()?.parse::<u32>().ok();
    let year_and_month = number().zip(number());
    year_and_month.is_some_and(|version| version >= (25, 3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(version: Option<&str>, rows: usize, current: Option<Strategy>) -> Strategy {
        strategy(Strategy::Static, version, rows, 5_000, current).0
    }

    #[test]
    fn many_rows_are_static_only_if_northd_is_known_to_be_linear() {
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
    fn a_count_around_the_bound_does_not_change_the_strategy_back_and_forth() {
        let old = Some("23.03.1-20.27.4-70.6");
        let mut current = None;
        let mut seen = Vec::new();
        for rows in [4_900, 5_100, 4_900, 5_100, 4_001, 4_000, 5_000, 5_001] {
            current = Some(choose(old, rows, current));
            seen.extend(current);
        }
        use Strategy::{Asked, Static};
        let wanted = [Static, Asked, Asked, Asked, Asked, Static, Static, Asked];
        assert_eq!(seen, wanted);
    }

    #[test]
    fn the_reason_is_a_sentence() {
        let reason = |version| {
            strategy(Strategy::Static, version, 9_000, 5_000, None)
                .1
                .to_string()
        };
        assert_eq!(
            reason(Some("25.03.0-20.41.0-76.8")),
            "--node-bindings is static, and OVN 25.03.0-20.41.0-76.8 needs no limit of rows"
        );
        assert_eq!(
            reason(None),
            "9000 static bindings are beyond the bound of 5000, and OVN of an unknown version perhaps \
             slows down with the square of their number (OVN 25.03 does not)"
        );
    }
}
