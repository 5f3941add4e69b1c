//! The eBPF programs in the kernel: their verdicts, and attachments to veth pairs in a network namespace of each test's own.
//!
//! Needs root and a kernel with BPF. Otherwise each test prints the reason and is skipped.

mod attempts;
mod capabilities;
mod errors;
mod frames;
mod lifecycle;
mod links;
mod mac_changes;
mod other_versions;
mod plain_tools;
mod renamed;
mod stats;
mod validate;
mod verdicts;
mod veth;
