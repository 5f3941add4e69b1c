//! Runs a real Kubernetes cluster on a single host. It consists of etcd, the control plane, and one
//! lab per node running containerd and a kubelet.
//!
//! `cargo xtask cluster` stages the binaries and images in a directory, and this module launches
//! them. Each component is owned by a lab and torn down with it. Requires root.

mod cgroups;
mod cluster;
mod command;
mod files;
mod host;
mod machine;
mod network;
mod node;
mod record;
mod scenario;
mod shape;
mod user;
mod wait;

pub use self::command::Options;
