//! Builds the report for `pause` and `resume`, showing which nodes changed state and which are
//! still applying the change.

use std::collections::BTreeMap;

use neighsteer_contract::{pause::Pause, text::Text, words::count};
use serde::Serialize;

use super::{Coverage, Report, group_by_message};

#[derive(Debug, Default, Serialize)]
pub(crate) struct PauseReport {
    pub(crate) nodes: BTreeMap<Text, Pause>,
}

fn describe(response: &Pause) -> String {
    let state = match (response.paused, response.changed) {
        (true, true) => "paused",
        (true, false) => "was already paused",
        (false, true) => "resumed",
        (false, false) => "was not paused",
    };
    if response.is_done() {
        return state.to_owned();
    }
    if !response.settled {
        return format!("{state}, but a bridge has not converged yet");
    }
    let bindings = count(response.static_bindings_left, "static binding");
    let limits = count(response.scan_limits_left, "scan limit");
    let cause = match &response.northbound_error {
        Some(error) => format!("; northbound database error: {error}"),
        None => String::new(),
    };
    format!("{state}, but {bindings} and {limits} are not deleted yet{cause}")
}

impl Report for PauseReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let messages: Vec<_> = self
            .nodes
            .values()
            .map(|pause| Text::new(describe(pause) + &pause.cut_off_clause()))
            .collect();
        group_by_message(self.nodes.keys().zip(&messages), is_wide).collect()
    }

    fn has_findings(&self) -> bool {
        !self.nodes.values().all(Pause::is_done)
    }
}
