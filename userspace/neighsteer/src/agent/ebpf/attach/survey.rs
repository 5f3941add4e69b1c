//! Checks which eBPF programs are still attached, and moves or removes pins for interfaces that
//! were renamed or deleted.

use std::{collections::BTreeSet, mem, path::PathBuf};

use neighsteer_datapath::{
    detach::detach,
    error::DatapathError,
    hook::Mode,
    other_programs::foreign_ahead,
    read::{Attachment, State},
    renamed,
};

/// The input and result of [`Survey::run`], which checks in the kernel which interfaces still have
/// their eBPF program.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(super) bpffs: PathBuf,
    /// `(old, new)` interface names, oldest first. After the run, contains only the renames whose
    /// pins were moved.
    pub(super) renames: Vec<(String, String)>,
    /// The interfaces with a program.
    pub(super) attached: BTreeSet<String>,
    /// Interfaces that have lost their program. Their pins are kept for the next program to reuse.
    pub(super) lost: BTreeSet<String>,
    /// The interfaces that should have a program.
    pub(super) wanted: BTreeSet<String>,
    /// After the run, the interfaces on which another TCX program is known to run before ours.
    pub(super) behind: BTreeSet<String>,
}

impl Survey {
    /// Moves pins for renamed interfaces, marks interfaces without a program as `lost`, and removes
    /// the pins for lost interfaces that are no longer wanted. This call blocks.
    pub(super) fn run(mut self) -> Self {
        self.apply_queued_renames();
        match self.list_pins_following_renames() {
            Ok(pinned) => {
                self.handle_lost_programs(&pinned);
                self.find_programs_ahead(&pinned);
            }
            Err(error) => tracing::warn!(%error, "cannot list the attached eBPF programs"),
        }
        self
    }

    /// Applies the renames that netlink has reported.
    fn apply_queued_renames(&mut self) {
        let mut renames = mem::take(&mut self.renames).into_iter();
        while let Some((from, to)) = renames.next() {
            let is_target_renamed_later = renames
                .as_slice()
                .iter()
                .any(|(later_from, _)| *later_from == to);
            let is_swap = is_target_renamed_later
                && self.attached.contains(&from)
                && self.attached.contains(&to);
            if is_swap {
                // Mark both as lost, so that they are reattached. With TCX, reattaching moves the
                // pins. With clsact, each interface takes over the counters pinned under its new
                // name.
                self.attached.remove(&to);
                self.attached.remove(&from);
                self.lost.extend([from, to]);
            } else {
                self.rename(&from, &to);
            }
        }
    }

    /// Lists the pinned programs. The list can reveal a rename that netlink has not reported yet.
    /// In that case, handles the rename and lists them again.
    fn list_pins_following_renames(&mut self) -> Result<Vec<Attachment>, DatapathError> {
        loop {
            let pinned = neighsteer_datapath::read::attachments(&self.bpffs)?;
            let unreported_rename = pinned
                .iter()
                .filter(|pin| self.attached.contains(&pin.interface))
                .find_map(|pin| Some((&pin.interface, pin.renamed.as_ref()?)));
            let Some((from, to)) = unreported_rename else {
                return Ok(pinned);
            };
            let is_target_renamed = pinned
                .iter()
                .any(|pin| pin.interface == *to && pin.renamed.is_some());
            if is_target_renamed {
                // The names may have been swapped. Leave the pins for the next attach to move.
                self.attached.remove(from);
            } else {
                self.rename(from, to);
            }
        }
    }

    /// Updates `attached` and `lost` to match `pinned`, and removes the pins of lost interfaces
    /// that are no longer wanted.
    fn handle_lost_programs(&mut self, pinned: &[Attachment]) {
        let is_lost = |name: &String| {
            !pinned
                .iter()
                .any(|pin| pin.state == State::Attached && pin.interface == *name)
        };
        for interface in self.attached.extract_if(.., is_lost) {
            if self.wanted.contains(&interface) {
                tracing::warn!(%interface, "the eBPF program is not attached any more");
            }
            self.lost.insert(interface);
        }
        self.lost.retain(is_lost);
        // Every virtual machine has its own interface, so free the maps when one disappears.
        for interface in self.lost.extract_if(.., |name| !self.wanted.contains(name)) {
            match detach(&interface, &self.bpffs) {
                Ok(_) => {
                    tracing::info!(%interface, "removed the counters of a deleted interface")
                }
                Err(error) => {
                    tracing::warn!(%interface, %error, "cannot remove the pins of a deleted interface")
                }
            }
        }
    }

    /// A program may hide only some packets, which the counts of packets do not show.
    fn find_programs_ahead(&mut self, pinned: &[Attachment]) {
        let is_behind = |pin: &&Attachment| {
            pin.mode == Some(Mode::Tcx)
                && !foreign_ahead(&pin.interface, &self.bpffs, Mode::Tcx).is_empty()
        };
        let interfaces = pinned.iter().filter(is_behind);
        self.behind = interfaces.map(|pin| pin.interface.clone()).collect();
    }

    fn rename(&mut self, from: &str, to: &str) {
        if !self.attached.remove(from) {
            return;
        }
        match renamed::rename(&self.bpffs, from, to) {
            Ok(true) => {
                tracing::info!(%from, interface = %to, "an interface was renamed; its eBPF pins were moved");
                self.attached.insert(to.to_owned());
                self.renames.push((from.to_owned(), to.to_owned()));
            }
            // No pins were moved.
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%from, interface = %to, %error, "cannot move the eBPF pins of a renamed interface");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use neighsteer_datapath::pins::Pins;

    use super::*;

    /// Applies `renames` and returns the pin contents for `a` and `b`. Each pin initially contains
    /// its interface name. As with clsact, there is no pinned link to show whether the interface
    /// exists.
    fn pins_after(renames: &[(&str, &str)]) -> [Option<String>; 2] {
        let bpffs = tempfile::tempdir().unwrap();
        let pins = |name: &str| Pins::new(bpffs.path(), name).directory().to_owned();
        for name in ["a", "b"] {
            fs::create_dir_all(pins(name)).unwrap();
            fs::write(pins(name).join("counters"), name).unwrap();
        }
        let both = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        let renames = renames.iter().map(|&(from, to)| (from.into(), to.into()));
        let survey = Survey {
            bpffs: bpffs.path().to_owned(),
            renames: renames.collect(),
            attached: both.clone(),
            lost: BTreeSet::new(),
            wanted: both,
            behind: BTreeSet::new(),
        };
        survey.run();
        ["a", "b"].map(|name| fs::read_to_string(pins(name).join("counters")).ok())
    }

    #[test]
    fn swapping_names_preserves_both_pins() {
        assert!(
            pins_after(&[("a", "b"), ("b", "a")])
                .iter()
                .all(Option::is_some)
        );
    }

    #[test]
    fn rename_replaces_pins_of_deleted_interface() {
        assert_eq!(pins_after(&[("a", "b")]), [None, Some("a".into())]);
    }
}
