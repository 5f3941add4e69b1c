//! Handles maps and links pinned by a different ABI version, as found after an upgrade or rollback.
//!
//! The next attach takes them over. The link is switched to our program, and maps with a matching
//! shape keep their contents. Any version that changes the meaning of a key or number must
//! therefore also change the map's shape or pin name.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use crate::{
    load, owners,
    pins::{self, Pins},
};

/// Returns the current names of all interfaces that have pins under any ABI version.
///
/// # Errors
/// If they cannot be listed.
pub fn interfaces_of_every_version(bpffs: &Path) -> io::Result<BTreeSet<String>> {
    let mut interfaces = BTreeSet::new();
    for version in pins::version_names(bpffs)? {
        let directories = owners::list_directories(bpffs, &version)?;
        interfaces.extend(directories.iter().map(|entry| entry.owner().to_owned()));
    }
    Ok(interfaces)
}

/// Returns the pin directory if a different ABI version is attached to `interface`.
///
/// # Errors
/// If the versions cannot be listed.
pub fn other_version(bpffs: &Path, interface: &str) -> io::Result<Option<PathBuf>> {
    let attached = find(bpffs, interface)?
        .into_iter()
        .find(|pins| pins.program().exists());
    Ok(attached.map(|pins| pins.directory().to_owned()))
}

/// Finds the pins that other ABI versions created for `interface`.
pub(crate) fn find(bpffs: &Path, interface: &str) -> io::Result<Vec<Pins>> {
    owners::pins_of_interface(bpffs, interface, |version| {
        version != pins::current_version()
    })
}

/// Selects the pinned maps to reuse. Prefers our own, and falls back to another version's map if
/// the shape matches.
pub(crate) fn reusable_maps(
    object: &[u8],
    pins: &Pins,
    others: &[Pins],
) -> Vec<(&'static str, PathBuf)> {
    let is_compatible =
        |name, pin: &PathBuf| load::check_map_matches_object(object, name, pin).is_ok();
    pins.maps()
        .into_iter()
        .filter_map(|(name, pin)| {
            // Our own required maps are always selected, so that loading reports a wrong shape.
            let is_required = !Pins::is_optional(name);
            if pin.exists() && (is_required || is_compatible(name, &pin)) {
                return Some((name, pin));
            }
            others
                .iter()
                .flat_map(Pins::maps)
                .find(|(other_name, pin)| {
                    *other_name == name && pin.exists() && is_compatible(name, pin)
                })
        })
        .collect()
}

/// Removes the pins of other versions, once our program is attached.
pub(crate) fn remove(others: &[Pins]) {
    for pins in others {
        let directory = pins.directory().display();
        match pins.remove_all() {
            Ok(true) => tracing::info!(%directory, "replaced another version's program"),
            Ok(false) => {}
            // A leftover pin is harmless, because `remove_all` removes the link first.
            Err(error) => tracing::warn!(%error, "cannot remove a pin of another version"),
        }
    }
}
