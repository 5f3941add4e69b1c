//! A place is a path below the input, with slashes, in which an archive counts as a folder. The input itself is `""`.

/// The rest of `place` after `folder`; `None` if `place` is not at or below `folder`.
pub(crate) fn below<'a>(place: &'a str, folder: &str) -> Option<&'a str> {
    let rest = place.strip_prefix(folder)?;
    if folder.is_empty() || rest.is_empty() {
        return Some(rest);
    }
    rest.strip_prefix('/')
}

pub(crate) fn is_below(place: &str, folder: &str) -> bool {
    below(place, folder).is_some()
}

pub(crate) fn join(folder: &str, name: &str) -> String {
    let slash = if folder.is_empty() || name.is_empty() {
        ""
    } else {
        "/"
    };
    format!("{folder}{slash}{name}")
}

/// The folder and the last name of `place`.
pub(crate) fn split(place: &str) -> (&str, &str) {
    place.rsplit_once('/').unwrap_or(("", place))
}

/// The ancestors of the path `place`, from its parent up to the input's root, `""`.
pub(crate) fn folders(place: &str) -> impl Iterator<Item = &str> {
    let places = std::iter::successors(Some(place), |inner| {
        (!inner.is_empty()).then(|| split(inner).0)
    });
    places.skip(1)
}
