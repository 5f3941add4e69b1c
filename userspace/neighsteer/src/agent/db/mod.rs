//! Connections to the OVSDB servers of Open vSwitch and OVN.

pub(crate) mod conditions;
pub(crate) mod connect;
pub mod locks;
pub(crate) mod oneshot;
pub(crate) mod transact;
