//! Which port of a bridge leads to the host, on a DPU: there the host endpoint is the representor of
//! one of the host's functions instead of the bridge's own port (OKEP-6691, "Generalizing for DPU
//! mode").
//!
//! The order: the configured one; a representor of a PF, the first of the bridge by name; the only
//! one of a VF or SF; the first of a simulator's. Representors of the uplink's own switch go before
//! others.

mod choose;
mod configured;
mod port_name;
#[cfg(test)]
mod tests;

pub use choose::{Reading, Representors, SwitchPort};
pub use configured::{Configured, HostRepresentor, is_interface_name};
pub use port_name::{LeadsTo, PortName};
