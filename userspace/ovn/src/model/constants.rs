//! The constants of OVN and OVN-Kubernetes that several parts of the agent depend on.
//!
//! The masquerade addresses are in [`Masquerade`](crate::statics::Masquerade), and the cookies of flows in
//! [`plan`](crate::plan).

/// For how long OVN buffers a packet that waits for a MAC binding, ms.
pub(crate) const BUFFER_TIMEOUT_MS: u64 = 10_000;
