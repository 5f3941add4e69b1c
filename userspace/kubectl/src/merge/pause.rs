//! `pause` and `resume`: which nodes have changed, and which are not done.

use std::collections::BTreeMap;

use neighsteer_contract::pause::Pause;
use serde::Serialize;

use super::{Coverage, Report, grouped};
use crate::text::{Text, count};

#[derive(Debug, Default, Serialize)]
pub(crate) struct PauseReport {
    pub(crate) nodes: BTreeMap<Text, Pause>,
}

fn describe(answer: &Pause) -> String {
    let state = match (answer.paused, answer.changed) {
        (true, true) => "paused",
        (true, false) => "was paused already",
        (false, true) => "resumed",
        (false, false) => "was not paused",
    };
    if answer.is_done() {
        return state.to_owned();
    }
    if !answer.settled {
        return format!("{state}, but a bridge has not converged yet");
    }
    let bindings = count(answer.static_bindings_left, "static binding");
    let limits = count(answer.scan_limits_left, "scan limit");
    let cause = match &answer.northbound_error {
        Some(error) => format!("; the northbound database fails: {error}"),
        None => String::new(),
    };
    format!("{state}, but {bindings} and {limits} are not deleted yet{cause}")
}

impl Report for PauseReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let texts: Vec<_> = self.nodes.values().map(describe).map(Text::new).collect();
        grouped(self.nodes.keys().zip(&texts), is_wide).collect()
    }

    fn has_findings(&self) -> bool {
        !self.nodes.values().all(Pause::is_done)
    }
}
