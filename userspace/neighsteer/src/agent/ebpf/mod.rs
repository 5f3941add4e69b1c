//! Keeps the eBPF programs attached.

pub mod attach;
pub mod datapath_status;
pub mod drop_support;
pub(crate) mod no_evidence;
