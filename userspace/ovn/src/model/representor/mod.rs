//! Finds the host-facing bridge port on a DPU. In DPU mode, the host is reached through a function
//! representor rather than the bridge's local port (OKEP-6691, "Generalizing for DPU mode").
//!
//! This choice applies where the bridge's flows and FDB name no port.
//! An explicitly configured representor comes first. Otherwise, representors on the same embedded
//! switch as the uplink take priority. Among those we prefer the first PF by name, then a VF or SF
//! if there is only one, and finally the first simulated representor.

mod choose;
mod configured;
mod port_name;
#[cfg(test)]
mod tests;

pub use choose::{PortLookup, Representors, SwitchPort};
pub use configured::{ConfiguredRepresentors, HostRepresentor, is_interface_name};
pub(crate) use port_name::{PortEndpoint, PortName};
