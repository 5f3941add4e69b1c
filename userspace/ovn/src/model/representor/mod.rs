//! Which port of a bridge leads to the host, on a DPU: there the host endpoint is the representor of
//! one of the host's functions instead of the bridge's own port (OKEP-6691, "Generalizing for DPU
//! mode").
//!
//! The order of preference is: the configured representor; the bridge's first PF representor by
//! name; its only VF or SF representor; its first simulated one. Representors on the uplink's
//! embedded switch go before all but the configured one.

mod choose;
mod configured;
mod port_name;
#[cfg(test)]
mod tests;

pub use choose::{Reading, Representors, SwitchPort};
pub use configured::{Configured, HostRepresentor, is_interface_name};
pub use port_name::{LeadsTo, PortName};
