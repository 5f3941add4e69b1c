//! One line of the node's health, with its details and advice.

use neighsteer_contract::health::{Item, Kind, TO_DO};

/// An item of the node's health, with the name under which `doctor` lists it.
pub(crate) struct Finding {
    pub(crate) check: String,
    pub(crate) item: Item<String>,
}

impl Finding {
    /// The name of the findings for which `doctor` has no check of its own.
    pub(crate) const AGENT: &str = "agent";

    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Self {
        let text: String = text.into();
        // Some fields of the status end with their advice, which is too long for a first line.
        let parts = text.split_once(&format!("; {TO_DO}"));
        let (text, advice) = parts.map_or((&*text, None), |(text, advice)| (text, Some(advice)));
        let item = Item {
            kind,
            text: text.to_owned(),
            details: Vec::new(),
        };
        let check = Self::AGENT.to_owned();
        Self { check, item }.with_advice(advice)
    }

    pub(super) fn with_details(mut self, details: impl IntoIterator<Item = String>) -> Self {
        self.item.details.extend(details);
        self
    }

    pub(super) fn with_advice<'a>(self, advice: impl Into<Option<&'a str>>) -> Self {
        self.with_details(advice.into().map(|advice| format!("{TO_DO}{advice}")))
    }

    pub(super) fn for_check(self, check: String) -> Self {
        Self { check, ..self }
    }
}
