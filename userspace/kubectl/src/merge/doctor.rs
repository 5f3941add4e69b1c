//! Builds the `doctor` report, which summarises each node's checks and groups identical errors and
//! warnings across nodes.

use std::collections::BTreeMap;

use neighsteer_contract::{
    doctor::{Check, Verdict},
    lists::List,
    text::Text,
};
use serde::Serialize;

use super::{Coverage, Report, group_by_message, section, table};

#[derive(Debug, Default, Serialize)]
pub(crate) struct DoctorReport {
    pub(crate) nodes: BTreeMap<Text, List<Check>>,
}

impl DoctorReport {
    fn messages(&self, verdict: Verdict, is_wide: bool) -> Vec<String> {
        let messages: Vec<_> = self
            .nodes
            .iter()
            .flat_map(|(node, checks)| {
                checks
                    .iter()
                    .filter(|check| check.verdict == verdict)
                    .map(move |check| (node, Text::new(check.to_string())))
            })
            .collect();
        group_by_message(messages.iter().map(|(node, text)| (*node, text)), is_wide).collect()
    }
}

impl Report for DoctorReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let header = ["NODE", "CHECKS", "ERRORS", "WARNINGS"];
        let rows = self.nodes.iter().map(|(node, checks)| {
            let errors = checks
                .iter()
                .filter(|check| check.verdict == Verdict::Error)
                .count();
            let warnings = checks
                .iter()
                .filter(|check| check.verdict == Verdict::Warning)
                .count();
            let numbers = [checks.len(), errors, warnings].map(|number| number.to_string());
            [node.to_string()].into_iter().chain(numbers).collect()
        });
        let mut lines = table(&header, header.len(), rows);
        let errors = self.messages(Verdict::Error, is_wide);
        lines.extend(section("errors:", errors.into_iter()));
        let warnings = self.messages(Verdict::Warning, is_wide);
        lines.extend(section("warnings:", warnings.into_iter()));
        lines
    }

    fn has_findings(&self) -> bool {
        self.nodes
            .values()
            .flat_map(|checks| checks.iter())
            .any(|check| check.verdict == Verdict::Error)
    }
}
