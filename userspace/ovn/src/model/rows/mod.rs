//! Defines which OVSDB tables and columns the agent monitors, and parses their rows into typed
//! structs. This module does no I/O.

pub mod monitored;
mod store;
mod typed_rows;
mod vlans;

#[cfg(test)]
mod tests;

pub use store::{Applied, Rows};
pub use typed_rows::StringMap;
pub(crate) use typed_rows::{
    Bridge, DatapathBinding, Interface, LogicalRouter, LogicalRouterPort, LogicalSwitch,
    LogicalSwitchPort, NbGlobal, OpenVSwitch, Port, PortBinding, StaticRoute,
};
pub(crate) use vlans::PortVlans;
