//! Deprecated aliases for the renamed methods behind `neighsteer bindings`.

use crate::{
    cli::commands::bindings::OtherSources,
    mirror::{BindingRow, Member},
};

impl<'a> OtherSources<'a> {
    /// See [`Self::new`].
    #[deprecated(note = "renamed to `new`")]
    #[must_use]
    pub fn of(sources: &[(&'a str, &Member)], rows: &[&BindingRow]) -> Self {
        Self::new(sources, rows)
    }

    /// See [`Self::with_default_router`].
    #[deprecated(note = "renamed to `with_default_router`")]
    #[must_use]
    pub fn for_the_default_router(self, is_default: bool) -> Self {
        self.with_default_router(is_default)
    }
}
