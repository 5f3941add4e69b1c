//! DPU nodes: the host's representor, and the agent on the host.

pub(crate) mod host_agent;
pub mod representors;
pub(crate) mod sysfs;
