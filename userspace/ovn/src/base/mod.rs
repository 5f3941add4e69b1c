//! Time types and small JSON helpers. Nothing in this module is specific to OVN.

pub mod lenient;
pub mod time;
pub(crate) mod timers;
