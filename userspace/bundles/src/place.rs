//! Helpers for "places": slash-separated paths relative to the input, in which archives are treated
//! as directories. The root is `""`.

/// Returns `place` relative to `directory`, or `None` if it is outside that directory.
pub(crate) fn relative_to<'a>(place: &'a str, directory: &str) -> Option<&'a str> {
    let rest = place.strip_prefix(directory)?;
    if directory.is_empty() || rest.is_empty() {
        return Some(rest);
    }
    rest.strip_prefix('/')
}

pub(crate) fn is_within(place: &str, directory: &str) -> bool {
    relative_to(place, directory).is_some()
}

pub(crate) fn join(directory: &str, name: &str) -> String {
    let slash = if directory.is_empty() || name.is_empty() {
        ""
    } else {
        "/"
    };
    format!("{directory}{slash}{name}")
}

/// Splits `place` into its parent directory and file name.
pub(crate) fn split_file_name(place: &str) -> (&str, &str) {
    place.rsplit_once('/').unwrap_or(("", place))
}

pub(crate) fn file_name(place: &str) -> &str {
    let (_, name) = split_file_name(place);
    name
}

/// Iterates over the ancestors of `place`, from its parent up to the root (`""`).
pub(crate) fn ancestors(place: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(place), |inner| {
        (!inner.is_empty()).then(|| split_file_name(inner).0)
    })
    .skip(1)
}
