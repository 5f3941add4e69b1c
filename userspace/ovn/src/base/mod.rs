//! Time, and small helpers for text and JSON. Nothing here knows OVN.

pub mod lenient;
pub(crate) mod text;
pub mod time;
