//! What marks a folder or a file as a bundle.

use crate::place::split;

/// The newest format of bundles. It grows only if an earlier release would read a bundle wrongly: a new part or field does not need that.
pub const FORMAT: u64 = 1;
/// The name of the file that makes a folder a bundle.
pub const MANIFEST: &str = "manifest.json";
/// Parts by which a bundle that has lost its manifest is recognised.
const TYPICAL_PARTS: [&str; 2] = ["agent/status.json", "rows/open-vswitch.jsonl"];

/// The place of the bundle that `place` belongs to, if `place` ends like a typical part or like a bundle's own folder.
pub(crate) fn presumed_bundle(place: &str) -> Option<&str> {
    let mut parts = TYPICAL_PARTS.iter();
    match parts.find_map(|part| place.strip_suffix(part)) {
        Some("") => Some(""),
        Some(folder) => folder.strip_suffix('/'),
        None => is_named_like_folder(place).then_some(place),
    }
}

/// Whether the last name in `place` suggests a bundle, a manifest, or an archive of several files.
pub(crate) fn is_named_like_bundle(place: &str) -> bool {
    let name = split(place).1.to_ascii_lowercase();
    let mut extensions = name.split('.').skip(1);
    extensions.any(|extension| ["tar", "tgz", "zip"].contains(&extension))
        || name == MANIFEST
        || is_named_like_folder(place)
}

/// Whether the last name in `place` is like `neighsteer-NODE-20260101T000000Z`.
fn is_named_like_folder(place: &str) -> bool {
    let name = split(place).1;
    name.starts_with("neighsteer-") && matches!(name.as_bytes(), [.., b'T', _, _, _, _, _, _, b'Z'])
}
