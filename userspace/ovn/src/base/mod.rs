//! Time types and small text and JSON helpers. Nothing in this module is specific to OVN.

pub mod lenient;
pub mod time;
pub(crate) mod timers;
