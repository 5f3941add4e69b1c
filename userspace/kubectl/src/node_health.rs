//! Takes a node's findings from its agent's status, for `status`, `check` and `check --from`.

use std::collections::BTreeMap;

use neighsteer_contract::{
    health::{Health, Item, Kind, Settings, TO_DO, cannot_listen, reload_refused},
    status::Status,
    text::Text,
};
use serde::{Deserialize, de::IgnoredAny};

/// The causes for which `doctor` reports an error, because it sees the fault on the node itself.
const ERROR_CAUSES: [&str; 5] = [
    "daemon-down",
    "frames-dropped",
    "host-interface",
    "port-missing",
    "stale-flows",
];

pub(crate) const NOT_CONVERGED: &str = "a bridge has not converged";

/// One of the agent's findings, as `check` counts it.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) item: Item,
    /// Whether `doctor` reports an error for it on the node. All other findings are warnings.
    pub(crate) is_error: bool,
}

impl Finding {
    pub(crate) fn warning(text: &str) -> Self {
        Self {
            item: item(Kind::Warning, text, None),
            is_error: false,
        }
    }

    /// Formats the finding for `check`, whose messages begin with their source.
    pub(crate) fn message(&self) -> Text {
        Text::new(format!("agent: {}", describe(&self.item)))
    }
}

/// An agent's status, with further fields that show its health.
#[derive(Deserialize)]
pub(crate) struct StatusAnswer {
    #[serde(flatten)]
    pub(crate) status: Status,
    #[serde(default)]
    pub(crate) suspended: BTreeMap<Text, IgnoredAny>,
    reload_error: Option<Text>,
    settings: Option<Settings>,
    #[serde(default)]
    listen_errors: BTreeMap<Text, Text>,
    /// Agents up to 0.6.0 do not send this.
    health: Option<Health>,
    #[serde(default)]
    databases: BTreeMap<Text, Database>,
    #[serde(default)]
    datapath: Vec<Program>,
}

#[derive(Deserialize)]
struct Database {
    connected: bool,
}

/// The eBPF program on one interface.
#[derive(Deserialize)]
struct Program {
    interface: Text,
    error: Option<Text>,
}

impl StatusAnswer {
    /// Returns the agent's own problems, without its incidents.
    pub(crate) fn problems(&self) -> Vec<Item> {
        let Some(problems) = &self.status.problems else {
            let texts = self.unlisted_problems();
            return texts.map(|text| item(Kind::Problem, &text, None)).collect();
        };
        let problems = problems.kept.iter().filter(|problem| !problem.is_incident);
        problems
            .map(|problem| item(Kind::Problem, &problem.found, problem.advice.as_deref()))
            .collect()
    }

    /// Finds the main problems in a bundle of 0.1.0, which has no list of them.
    fn unlisted_problems(&self) -> impl Iterator<Item = String> {
        let databases = self.databases.iter().filter(|(_, it)| !it.connected);
        let databases = databases.map(|(name, _)| format!("database {name} is disconnected"));
        let programs = self.datapath.iter().filter_map(|program| {
            let (interface, error) = (&program.interface, program.error.as_ref()?);
            Some(format!(
                "the eBPF program is not attached to {interface}: {error}"
            ))
        });
        let bridges = (!self.status.settled).then(|| NOT_CONVERGED.to_owned());
        databases.chain(programs).chain(bridges)
    }

    /// Why the agent does not do what it was told, although it has no problem.
    pub(crate) fn unapplied_settings(&self) -> Option<Text> {
        let reason = self.settings.as_ref().and_then(|it| it.reason.clone());
        let refusal = || Some(Text::new(reload_refused(self.reload_error.as_ref()?)));
        let not_listening = || {
            let (address, error) = self.listen_errors.first_key_value()?;
            Some(Text::new(cannot_listen(address, error)))
        };
        let left_out = || {
            (self.status.groups.is_empty() && self.status.skipped.0 > 0).then(|| {
                Text::new("all bridges are left out; `neighsteer status` on the node says why")
            })
        };
        reason
            .or_else(refusal)
            .or_else(not_listening)
            .or_else(left_out)
    }

    /// Returns the agent's judgement, or makes one from the fields that an older agent has.
    pub(crate) fn into_health(self, summary: Text) -> Health {
        let warning = self.unapplied_settings();
        if let Some(health) = self.health {
            return health;
        }
        let problems = self.problems().into_iter();
        let incidents = self.status.incidents.iter().map(|incident| {
            let text = format!("{} ({})", incident.what, incident.cause);
            item(Kind::Incident, &text, Some(&incident.advice))
        });
        let warning = warning.map(|text| item(Kind::Warning, &text, None));
        Health::new(summary, problems.chain(incidents).chain(warning).collect())
    }

    pub(crate) fn into_findings(self) -> Vec<Finding> {
        let is_error = |(_, cause): (&str, &str)| ERROR_CAUSES.contains(&cause);
        let items = self.into_health(Text::default()).items.kept.into_iter();
        items
            .map(|item| Finding {
                is_error: item.incident().is_some_and(is_error),
                item,
            })
            .collect()
    }
}

pub(crate) fn item(kind: Kind, text: &str, advice: Option<&str>) -> Item {
    let advice = advice.map(|advice| Text::new(format!("{TO_DO}{advice}")));
    Item {
        kind,
        text: Text::new(text),
        details: advice.into_iter().collect(),
    }
}

/// Formats a finding with its advice.
pub(crate) fn describe(finding: &Item) -> Text {
    match finding.advice() {
        Some(advice) => Text::new(format!("{}; {TO_DO}{advice}", finding.text)),
        None => finding.text.clone(),
    }
}
