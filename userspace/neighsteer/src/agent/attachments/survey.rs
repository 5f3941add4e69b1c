//! Looks which programs are still attached, and under which names.

use std::{collections::BTreeSet, path::PathBuf};

use crate::datapath::{self, State};

/// What the agent believes before it looks.
pub(super) struct Survey {
    pub(super) bpffs: PathBuf,
    /// Former and present names of interfaces, the oldest first.
    pub(super) renames: Vec<(String, String)>,
    pub(super) attached: BTreeSet<String>,
    pub(super) wanted: BTreeSet<String>,
}

/// What a survey has found.
#[derive(Debug)]
pub struct Findings {
    /// Former and present names of the interfaces whose pins it has moved, in that order.
    pub(super) moved: Vec<(String, String)>,
    /// Those of the agent's interfaces that still have their program, by their present names.
    pub(super) attached: BTreeSet<String>,
}

impl Survey {
    /// Moves pins to the present names, and removes those of interfaces that are gone and not wanted.
    pub(super) fn run(self) -> Findings {
        let mut found = Findings {
            moved: Vec::new(),
            attached: self.attached.clone(),
        };
        for (from, to) in &self.renames {
            self.rename(&mut found, from, to);
        }
        let pinned = loop {
            let pinned = match datapath::attachments(&self.bpffs) {
                Ok(pinned) => pinned,
                Err(error) => {
                    tracing::warn!(%error, "attachments not looked at");
                    return found;
                }
            };
            // An interface may have its new name before the news of it arrives.
            let mut ours = (pinned.iter()).filter(|it| found.attached.contains(&it.interface));
            match ours.find_map(|it| Some((&it.interface, it.renamed.as_ref()?))) {
                Some((from, to)) => self.rename(&mut found, from, to),
                None => break pinned,
            }
        };
        found.attached.retain(|interface| {
            let mut attached = pinned.iter().filter(|it| it.state == State::Attached);
            let stays = attached.any(|it| it.interface == *interface);
            if !stays && self.wanted.contains(interface) {
                tracing::warn!(%interface, "datapath is not attached any more");
            } else if !stays {
                // Virtual machines come and go, each with an interface of its own: their maps must not add up.
                match datapath::detach(interface, &self.bpffs) {
                    Ok(_) => tracing::info!(%interface, "the interface is gone, and its counters with it"),
                    Err(error) => tracing::warn!(%interface, %error, "pins stay"),
                }
            }
            stays
        });
        found
    }

    fn rename(&self, found: &mut Findings, from: &str, to: &str) {
        if !found.attached.remove(from) {
            return;
        }
        match datapath::rename(&self.bpffs, from, to) {
            Ok(true) => {
                tracing::info!(%from, interface = %to, "datapath goes on under another name");
                found.attached.insert(to.to_owned());
                found.moved.push((from.to_owned(), to.to_owned()));
            }
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%from, interface = %to, %error, "pins keep the former name");
            }
        }
    }
}
