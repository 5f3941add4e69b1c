//! DPU support: representor discovery on the DPU, and the reduced agent that runs on its host.

pub mod host_agent;
pub mod representors;
pub(crate) mod sysfs;
