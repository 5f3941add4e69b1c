//! Pinned maps and links of an older or newer ABI version: what an upgrade or a rollback finds.
//!
//! The next attachment takes them over. Their link gets our program, and a map with the same shape keeps its
//! content. So a version that changes the meaning of a key or a number must change the map's shape or pin.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use crate::{
    load, owners,
    pins::{self, Pins},
};

/// The interfaces that have pins under any ABI version, by their current names.
///
/// # Errors
/// If they cannot be listed.
pub fn interfaces_of_every_version(bpffs: &Path) -> io::Result<BTreeSet<String>> {
    let mut interfaces = BTreeSet::new();
    for version in pins::version_names(bpffs)? {
        let found = owners::list_directories(bpffs, &version)?;
        interfaces.extend(found.iter().map(|entry| entry.owner().to_owned()));
    }
    Ok(interfaces)
}

/// The directory of another ABI version that holds an attachment of `interface`.
///
/// # Errors
/// If the versions cannot be listed.
pub fn other_version(bpffs: &Path, interface: &str) -> io::Result<Option<PathBuf>> {
    let mut others = find(bpffs, interface)?.into_iter();
    let attached = others.find(|pins| pins.program().exists());
    Ok(attached.map(|pins| pins.directory().to_owned()))
}

/// The pins of `interface` under every ABI version but ours.
pub(crate) fn find(bpffs: &Path, interface: &str) -> io::Result<Vec<Pins>> {
    owners::of_interface(bpffs, interface, |version| version != pins::own_version())
}

/// The maps that the new program reuses: ours, and those of another ABI version with the same shape.
pub(crate) fn reusable_maps(
    object: &[u8],
    pins: &Pins,
    others: &[Pins],
) -> Vec<(&'static str, PathBuf)> {
    let has_shape = |name, pin: &PathBuf| load::check_shape(object, name, pin).is_ok();
    let kept = pins.maps().into_iter().filter_map(|(name, pin)| {
        if pin.exists() && (!Pins::is_optional(name) || has_shape(name, &pin)) {
            return Some((name, pin));
        }
        let mut maps = others.iter().flat_map(Pins::maps);
        maps.find(|(other, pin)| *other == name && pin.exists() && has_shape(name, pin))
    });
    kept.collect()
}

/// Removes the pins of other versions, once our program is attached.
pub(crate) fn remove(others: &[Pins]) {
    for pins in others {
        let directory = pins.directory().display();
        match pins.remove_all() {
            Ok(true) => tracing::info!(%directory, "another version's program is replaced"),
            Ok(false) => {}
            // Harmless: its link was removed first.
            Err(error) => tracing::warn!(%error, "cannot remove a pin of another version"),
        }
    }
}
