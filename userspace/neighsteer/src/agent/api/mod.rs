//! The agent's external interfaces: the control socket and HTTP server, and the status and metrics
//! they expose.

pub(crate) mod agent_status;
pub(crate) mod answers;
pub(crate) mod finding;
pub(crate) mod health;
pub(crate) mod http;
pub mod metrics;
pub(crate) mod named;
pub(crate) mod problems;
mod readiness;
pub mod socket;

pub(crate) mod warnings;
