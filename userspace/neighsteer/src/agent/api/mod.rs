//! What the agent serves: its socket, its HTTP port, its status and its metrics.

pub(crate) mod answers;
pub(crate) mod http;
pub mod metrics;
pub(crate) mod named;
pub(crate) mod problems;
mod readiness;
pub(crate) mod retired;
pub mod socket;
pub mod status;
