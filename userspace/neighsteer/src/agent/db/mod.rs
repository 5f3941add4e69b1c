//! Connections to the OVSDB servers of Open vSwitch and OVN.

pub mod conditions;
pub mod connect;
pub mod locks;
pub(crate) mod oneshot;
pub(crate) mod transact;
