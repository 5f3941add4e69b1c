//! Keeps the eBPF programs attached.

pub mod attach;
pub mod drop_support;
