//! Finds the interface that each directory of pins belongs to. The interface may have been renamed since its program
//! was attached.

use std::{collections::BTreeSet, io, path::Path};

use nix::net::if_::if_nametoindex;

use super::{
    links,
    pins::{self, Pins},
};

/// One directory of pins, and the interface that it belongs to.
pub(super) struct Found {
    pub(super) pins: Pins,
    /// The interface that the directory is called after.
    pub(super) name: String,
    /// Whether the directory is set aside until another interface's pins have moved.
    pub(super) is_aside: bool,
    /// The current name of the interface that the pinned link is attached to, if it is in our network namespace.
    pub(super) on: Option<String>,
}

impl Found {
    /// The interface that owns the pins: the link's interface, or else the one that the directory is named after.
    pub(super) fn owner(&self) -> &str {
        self.on.as_deref().unwrap_or(&self.name)
    }
}

/// All directories of pins of one ABI version, sorted by name. Directories that are set aside come last.
pub(super) fn survey(bpffs: &Path, version: &str) -> io::Result<Vec<Found>> {
    let names = pins::entries(&pins::versions(bpffs).join(version))?;
    let places = names.iter().filter_map(|directory| {
        let aside = directory.strip_prefix(pins::ASIDE);
        Some((aside.is_some(), pins::unescape(aside.unwrap_or(directory))?))
    });
    let mut places: Vec<_> = places.collect();
    places.sort();
    let mut found = Vec::new();
    // Links where it is unknown whether the interface runs their program.
    let mut is_likely = Vec::new();
    let mut indexes = BTreeSet::new();
    for (is_aside, name) in places {
        let pins = if is_aside {
            Pins::aside(bpffs, version, &name)
        } else {
            Pins::of_version(bpffs, version, &name)
        };
        let seen = interface_of(&pins);
        indexes.extend(seen.as_ref().map(|(index, ..)| *index));
        is_likely.push(!is_aside && seen.as_ref().is_some_and(|(_, _, is_sure)| !is_sure));
        found.push(Found {
            pins,
            name,
            is_aside,
            on: seen.map(|(_, on, _)| on),
        });
    }
    for (found, _) in found
        .iter_mut()
        .zip(is_likely)
        .filter(|(_, is_likely)| *is_likely)
    {
        // An interface keeps the pins of its name while it is here, unless there is another link that is on
        // it: then names have moved on.
        if if_nametoindex(&*found.name).is_ok_and(|namesake| !indexes.contains(&namesake)) {
            found.on = None;
        }
    }
    Ok(found)
}

/// The interface of the pinned link: its index, its name, and whether it is known to run the link's program. `None`
/// without a link, or if the interface is gone or known to be in another namespace.
fn interface_of(pins: &Pins) -> Option<(u32, String, bool)> {
    let link = links::ingress(pins)?;
    let index = link.interface_index?;
    let name = links::name_of(index)?;
    let runs = link.runs_on(index);
    if runs != Some(false) {
        Some((index, name, runs.is_some()))
    } else {
        None
    }
}

/// An interface's pins in the ABI versions that `is_wanted` accepts, whatever their directories are called. If no
/// interface has the name now, the pins in the directories of that name.
pub(super) fn of_interface(
    bpffs: &Path,
    interface: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> io::Result<Vec<Pins>> {
    let is_here = if_nametoindex(interface).is_ok();
    let mut pins = Vec::new();
    let versions = pins::version_names(bpffs)?;
    for version in versions.iter().filter(|version| is_wanted(version)) {
        let found = survey(bpffs, version)?.into_iter();
        let owned =
            found.filter(|entry| entry.owner() == interface || !is_here && entry.name == interface);
        pins.extend(owned.map(|entry| entry.pins));
    }
    Ok(pins)
}
