//! Loads the eBPF programs into the kernel and tests their verdicts and attachment handling. Tests
//! that attach a program use a veth pair in their own network namespace.
//!
//! Needs root and a kernel with BPF. Otherwise each test prints the reason and is skipped.

mod attempts;
mod capabilities;
mod errors;
mod fast_path;
mod frame_records;
mod frames;
mod lifecycle;
mod links;
mod mac_changes;
mod many_cpus;
mod other_versions;
mod paths;
mod plain_tools;
mod renamed;
mod stats;
mod validate;
mod verdicts;
mod veth;
