//! Works out which interface owns each pin directory. The directory name is not enough, since the
//! interface may have been renamed after the program was attached.

use std::{collections::BTreeSet, io, path::Path};

use nix::net::if_::if_nametoindex;

use super::{
    links,
    pins::{self, Pins},
};

/// A pin directory and the interface that owns it.
pub(super) struct PinDirectory {
    pub(super) pins: Pins,
    /// The interface that the directory is named after.
    pub(super) name: String,
    /// Whether the directory was temporarily moved aside during a rename.
    pub(super) is_aside: bool,
    /// The current name of the interface that the pinned link is attached to, if it is in our
    /// network namespace.
    pub(super) attached_to: Option<String>,
}

impl PinDirectory {
    /// The interface that owns the pins: the link's interface, or else the one that the directory
    /// is named after.
    pub(super) fn owner(&self) -> &str {
        self.attached_to.as_deref().unwrap_or(&self.name)
    }
}

/// Lists the pin directories for one ABI version, sorted by name, with any that were moved aside
/// last.
pub(super) fn list_directories(bpffs: &Path, version: &str) -> io::Result<Vec<PinDirectory>> {
    let names = pins::list_entry_names(&pins::versions_directory(bpffs).join(version))?;
    let mut directories: Vec<_> = names
        .iter()
        .filter_map(|directory| {
            let aside = directory.strip_prefix(pins::ASIDE);
            Some((aside.is_some(), pins::unescape(aside.unwrap_or(directory))?))
        })
        .collect();
    directories.sort();

    let mut found = Vec::new();
    // Parallel to `found`. True if we could not confirm that the interface runs the link's program.
    let mut unconfirmed = Vec::new();
    let mut linked_indexes = BTreeSet::new();
    for (is_aside, name) in directories {
        let pins = if is_aside {
            Pins::moved_aside(bpffs, version, &name)
        } else {
            Pins::of_version(bpffs, version, &name)
        };
        let mut attached_to = None;
        let mut is_unconfirmed = false;
        if let Some(interface) = linked_interface(&pins) {
            linked_indexes.insert(interface.index);
            attached_to = Some(interface.name);
            is_unconfirmed = !is_aside && !interface.is_confirmed;
        }
        unconfirmed.push(is_unconfirmed);
        found.push(PinDirectory {
            pins,
            name,
            is_aside,
            attached_to,
        });
    }

    for (directory, is_unconfirmed) in found.iter_mut().zip(unconfirmed) {
        // If the attachment is unconfirmed, assume that the pins belong to the interface matching
        // the directory name, provided it exists. The exception is when a pinned link is attached
        // to that interface, which means the name was reassigned.
        if is_unconfirmed
            && if_nametoindex(&*directory.name).is_ok_and(|index| !linked_indexes.contains(&index))
        {
            directory.attached_to = None;
        }
    }
    Ok(found)
}

/// The interface that a pinned link is attached to.
struct LinkedInterface {
    index: u32,
    name: String,
    /// Whether the interface is known to run the link's program.
    is_confirmed: bool,
}

/// Returns the pinned link's interface. Returns `None` if there is no link, or the interface was
/// deleted or is known to be in another namespace.
fn linked_interface(pins: &Pins) -> Option<LinkedInterface> {
    let link = links::open_ingress(pins)?;
    let index = link.interface_index?;
    let name = links::interface_name(index)?;
    let is_running = link.runs_on(index);
    if is_running != Some(false) {
        Some(LinkedInterface {
            index,
            name,
            is_confirmed: is_running.is_some(),
        })
    } else {
        None
    }
}

/// Finds the pins owned by `interface`, regardless of directory name, in the ABI versions selected
/// by `is_wanted`. If the interface no longer exists, falls back to matching by directory name.
pub(super) fn pins_of_interface(
    bpffs: &Path,
    interface: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> io::Result<Vec<Pins>> {
    let interface_exists = if_nametoindex(interface).is_ok();
    let mut pins = Vec::new();
    let versions = pins::version_names(bpffs)?;
    for version in versions.iter().filter(|version| is_wanted(version)) {
        let owned = list_directories(bpffs, version)?
            .into_iter()
            .filter(|entry| {
                entry.owner() == interface || !interface_exists && entry.name == interface
            });
        pins.extend(owned.map(|entry| entry.pins));
    }
    Ok(pins)
}
