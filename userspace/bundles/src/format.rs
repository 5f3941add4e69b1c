//! What marks a folder or a file as a bundle.

use crate::place::split;

/// The newest version number of the bundle format. The number is raised only if an earlier release would read a bundle
/// wrongly, and not for a new file or field.
pub const FORMAT: u64 = 1;
/// The name of the file that makes a folder a bundle.
pub const MANIFEST: &str = "manifest.json";
/// The files by which a bundle without a manifest is recognised, as paths relative to the bundle's folder.
const TYPICAL_PARTS: [&str; 2] = ["agent/status.json", "rows/open-vswitch.jsonl"];

/// Guesses the folder of a support bundle from a path below the input (`place`), without a manifest.
///
/// If `place` ends in one of [`TYPICAL_PARTS`], returns the folder before that ending. If the last name in `place` is
/// like `neighsteer-NODE-20260101T000000Z`, returns `place` itself. Otherwise returns `None`.
pub(crate) fn presumed_bundle(place: &str) -> Option<&str> {
    let mut parts = TYPICAL_PARTS.iter();
    match parts.find_map(|part| place.strip_suffix(part)) {
        Some("") => Some(""),
        Some(folder) => folder.strip_suffix('/'),
        None if is_named_like_folder(place) => Some(place),
        None => None,
    }
}

/// Whether the last name in the path `place` is that of a bundle's folder, a manifest, or a tar or zip archive.
pub(crate) fn is_named_like_bundle(place: &str) -> bool {
    let name = split(place).1.to_ascii_lowercase();
    let mut extensions = name.split('.').skip(1);
    extensions.any(|extension| ["tar", "tgz", "zip"].contains(&extension))
        || name == MANIFEST
        || is_named_like_folder(place)
}

/// Whether `place` holds only the attributes that macOS packs beside a file of nearly the same name.
pub(crate) fn is_macos_metadata(place: &str) -> bool {
    place.split('/').any(|name| name == "__MACOSX") || split(place).1.starts_with("._")
}

/// Whether the last name in `place` is like `neighsteer-NODE-20260101T000000Z`.
fn is_named_like_folder(place: &str) -> bool {
    let name = split(place).1;
    name.starts_with("neighsteer-") && matches!(name.as_bytes(), [.., b'T', _, _, _, _, _, _, b'Z'])
}
