//! Finds the damaged files of a bundle: by their checksums, or in a bundle up to 0.5.0 by what an
//! intact recording must contain. Rows that a faulty node can lack are never damage.

use std::collections::BTreeMap;

use neighsteer_contract::manifest::Manifest;
use serde::de::IgnoredAny;

use crate::{
    checksum::{Checksum, Checksums},
    format::MANIFEST,
    limits::MAX_ENTRIES,
    row_file::{METERS, ROUTING, RowFile},
};

/// What to do about a file whose content has changed.
pub const DAMAGE_ADVICE: &str = "if a tool has rewritten it, for example to hide addresses, run \
    this command on the original; otherwise copy it again";

/// What to say of a bundle up to 0.5.0.
pub const NO_CHECKSUMS: &str =
    "the bundle has no checksums, so a file that has lost lines can go unnoticed";

const EMPTY: &str = "it is empty";

/// A file that is not as it was recorded.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the bundle's part {part} is damaged: {reason}; {DAMAGE_ADVICE}")]
pub struct Damage {
    /// The file's path in the bundle.
    pub part: String,
    reason: String,
}

/// Takes the files of one bundle in any order, and keeps only a summary of each.
#[derive(Default)]
pub struct Integrity {
    recorded: Option<Checksums>,
    found: BTreeMap<String, Checksum>,
    /// Why a file cannot be intact, whatever the others contain.
    malformed: BTreeMap<String, String>,
    has_routers: bool,
}

impl Integrity {
    /// Adds a file. Adding the manifest first saves parsing the files that have a checksum.
    pub fn add(&mut self, name: &str, content: &[u8]) {
        if name == MANIFEST {
            self.recorded = serde_json::from_slice(content).ok();
        } else if self.found.len() < MAX_ENTRIES {
            self.found.insert(name.to_owned(), Checksum::of(content));
            if !self.has_checksums()
                && let Err(reason) = self.parse(name, content)
            {
                self.malformed.insert(name.to_owned(), reason.to_owned());
            }
        }
    }

    /// Whether the manifest lists checksums.
    #[must_use]
    pub const fn has_checksums(&self) -> bool {
        self.recorded.is_some()
    }

    fn parse(&mut self, name: &str, content: &[u8]) -> Result<(), &'static str> {
        match name {
            "agent/metrics.txt" | "switch/dpif.txt" if content.is_empty() => return Err(EMPTY),
            // The state file is copied as it is, and may have been damaged on the node.
            "state.json" => return Ok(()),
            _ => {}
        }
        match name.rsplit('.').next() {
            Some("json" | "fdb") if content.is_empty() => Err(EMPTY),
            Some("json") if serde_json::from_slice::<IgnoredAny>(content).is_err() => {
                Err("it is not valid JSON")
            }
            Some("flows" | "fdb") if content.last().is_some_and(|last| *last != b'\n') => {
                Err("it ends within a line")
            }
            Some("jsonl") => {
                let rows = RowFile::parse(content).map_err(|_| "it has an invalid row")?;
                self.has_routers |= rows.has_routers();
                if !rows.contradicts_itself(name) {
                    Ok(())
                } else if content.is_empty() {
                    Err(EMPTY)
                } else {
                    Err("it lacks rows that its other rows need")
                }
            }
            _ => Ok(()),
        }
    }

    /// Returns the damaged files among those that `manifest` lists.
    #[must_use]
    pub fn damage(self, manifest: &Manifest) -> Vec<Damage> {
        let damage = manifest.parts.keys().filter_map(|part| {
            Some(Damage {
                reason: self.fault(part)?,
                part: part.clone(),
            })
        });
        damage.collect()
    }

    fn fault(&self, part: &str) -> Option<String> {
        let found = self.found.get(part)?;
        if let Some(recorded) = &self.recorded {
            return match recorded.by_name.get(part) {
                Some(checksum) => found.difference(*checksum),
                None => Some("the manifest has no checksum for it".to_owned()),
            };
        }
        // These files list every router, so they are empty only on a node that has none.
        if self.has_routers && [METERS, ROUTING].contains(&part) && *found == Checksum::of(&[]) {
            return Some(EMPTY.to_owned());
        }
        self.malformed.get(part).cloned()
    }
}
