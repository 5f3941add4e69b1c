//! Former names that keep code written against earlier releases compiling.

use std::error::Error;

use crate::tls::TlsRefusal;

impl TlsRefusal {
    /// The former name of [`Self::from_error`].
    #[deprecated(note = "renamed to `from_error`")]
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        Self::from_error(error)
    }
}
