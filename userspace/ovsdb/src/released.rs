//! The paths under which earlier releases exported items that have moved since.

pub(crate) mod message {
    pub use crate::wire::outcome::ServerError;
}
