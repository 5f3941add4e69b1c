//! Keeps the eBPF programs attached.

pub(crate) mod attach;
pub(crate) mod datapath_status;
pub(crate) mod drop_support;
pub(crate) mod no_evidence;
pub(crate) mod visibility;
