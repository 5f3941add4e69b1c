//! DPU support: representor discovery on the DPU, and the reduced agent that runs on its host.

pub(crate) mod host_agent;
pub(crate) mod representors;
pub(crate) mod sysfs;
