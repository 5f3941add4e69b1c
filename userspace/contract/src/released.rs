//! Former names that keep code written against earlier releases compiling.

use crate::{
    lists::TruncatedList,
    neighbors::{AddressOrMac, Neighbor},
    status::Problem,
};

pub(crate) mod root {
    pub use crate::lists::TruncatedList as First;
}

pub(crate) mod neighbors {
    pub use crate::neighbors::AddressOrMac as Wanted;
}

impl<T> TruncatedList<T> {
    #[deprecated(note = "renamed to `untruncated`")]
    pub fn whole(items: impl IntoIterator<Item = T>) -> Self {
        Self::untruncated(items)
    }
}

impl AddressOrMac {
    #[deprecated(note = "renamed to `matches`")]
    pub fn is<T, Networks>(self, neighbor: &Neighbor<T, Networks>) -> bool {
        self.matches(neighbor)
    }
}

impl Problem<String> {
    #[deprecated(note = "renamed to `with_cause`")]
    #[must_use]
    pub fn caused(found: &str, error: Option<&String>) -> Self {
        Self::with_cause(found, error)
    }
}
