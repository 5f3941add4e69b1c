//! Works out which interface owns each pin directory. The directory name is not enough, since the
//! interface may have been renamed after the program was attached.
//!
//! A pinned link records an interface index, but that index may belong to another network
//! namespace. An attachment is "confirmed" if our interface with that index is seen to run the
//! link's program, which for TCX requires `CAP_SYS_ADMIN`.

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
    pub(super) is_temporary: bool,
    /// The current name of the interface that the pinned link is attached to, if it is in our
    /// network namespace.
    pub(super) attached_to: Option<String>,
    /// Whether the attachment could not be confirmed. Never set for a temporary directory.
    is_unconfirmed: bool,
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
    let mut parsed_names: Vec<_> = names
        .iter()
        .filter_map(|directory| {
            let without_prefix = directory.strip_prefix(pins::TEMPORARY_PREFIX);
            let is_temporary = without_prefix.is_some();
            let name = pins::unescape(without_prefix.unwrap_or(directory))?;
            Some((is_temporary, name))
        })
        .collect();
    parsed_names.sort();

    let mut directories = Vec::new();
    let mut linked_indexes = BTreeSet::new();
    for (is_temporary, name) in parsed_names {
        let pins = if is_temporary {
            Pins::temporary_for_rename(bpffs, version, &name)
        } else {
            Pins::for_version(bpffs, version, &name)
        };
        let mut attached_to = None;
        let mut is_unconfirmed = false;
        if let Some(interface) = linked_interface(&pins) {
            linked_indexes.insert(interface.index);
            attached_to = Some(interface.name);
            is_unconfirmed = !is_temporary && !interface.is_confirmed;
        }
        directories.push(PinDirectory {
            pins,
            name,
            is_temporary,
            attached_to,
            is_unconfirmed,
        });
    }

    for directory in &mut directories {
        // If the attachment is unconfirmed, assume that the pins belong to the interface matching
        // the directory name, provided it exists. The exception is when a pinned link is attached
        // to that interface, which means the name was reassigned.
        if directory.is_unconfirmed
            && if_nametoindex(&*directory.name).is_ok_and(|index| !linked_indexes.contains(&index))
        {
            directory.attached_to = None;
        }
    }
    Ok(directories)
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
    let is_confirmed = match link.runs_on(index) {
        Some(true) => true,
        Some(false) => return None,
        // We lack the permission to check.
        None => false,
    };
    Some(LinkedInterface {
        index,
        name,
        is_confirmed,
    })
}

/// Finds the pins owned by `interface`, regardless of directory name, in the ABI versions selected
/// by `includes_version`. If the interface no longer exists, falls back to the directory name.
pub(super) fn pins_of_interface(
    bpffs: &Path,
    interface: &str,
    includes_version: impl Fn(&str) -> bool,
) -> io::Result<Vec<Pins>> {
    let interface_exists = if_nametoindex(interface).is_ok();
    let mut pins = Vec::new();
    let versions = pins::version_names(bpffs)?;
    for version in versions.iter().filter(|version| includes_version(version)) {
        let owned = list_directories(bpffs, version)?
            .into_iter()
            .filter(|entry| {
                entry.owner() == interface || (!interface_exists && entry.name == interface)
            });
        pins.extend(owned.map(|entry| entry.pins));
    }
    Ok(pins)
}
