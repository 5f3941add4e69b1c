//! Bundle format constants, and heuristics for recognising a bundle from its file names.

use crate::place::file_name;

/// The current bundle format version. Bump it only if an earlier release would misread new bundles,
/// not when adding a file or field.
pub const FORMAT: u64 = 1;
/// The file that identifies a directory as a bundle.
pub const MANIFEST: &str = "manifest.json";
/// Files used to recognise a bundle whose manifest is missing, relative to the bundle root.
const TYPICAL_PARTS: [&str; 2] = ["agent/status.json", "rows/open-vswitch.jsonl"];

/// Guesses the bundle directory from `place`, a path within the input, without relying on a
/// manifest.
///
/// If `place` ends in one of [`TYPICAL_PARTS`], strips that suffix. If its last component looks
/// like `neighsteer-NODE-20260101T000000Z`, returns it unchanged. Otherwise returns `None`.
pub(crate) fn guess_bundle_directory(place: &str) -> Option<&str> {
    match TYPICAL_PARTS
        .iter()
        .find_map(|part| place.strip_suffix(part))
    {
        Some("") => Some(""),
        Some(directory) => directory.strip_suffix('/'),
        None if has_bundle_dir_name(place) => Some(place),
        None => None,
    }
}

/// Returns `true` if the file name suggests a bundle directory, a manifest, or a tar or zip
/// archive.
pub(crate) fn is_named_like_bundle(place: &str) -> bool {
    let name = file_name(place).to_ascii_lowercase();
    let mut extensions = name.split('.').skip(1);
    extensions.any(|extension| ["tar", "tgz", "zip"].contains(&extension))
        || name == MANIFEST
        || has_bundle_dir_name(place)
}

/// Returns `true` for the sidecar files in which macOS archives file attributes.
pub(crate) fn is_macos_metadata(place: &str) -> bool {
    place.split('/').any(|name| name == "__MACOSX") || file_name(place).starts_with("._")
}

/// Returns `true` if the last path component looks like `neighsteer-NODE-20260101T000000Z`.
fn has_bundle_dir_name(place: &str) -> bool {
    let name = file_name(place);
    name.starts_with("neighsteer-") && matches!(name.as_bytes(), [.., b'T', _, _, _, _, _, _, b'Z'])
}
