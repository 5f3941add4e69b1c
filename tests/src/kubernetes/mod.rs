//! A real Kubernetes cluster on one machine: etcd, the control plane, and for each node a lab with containerd and a kubelet.
//!
//! `cargo xtask cluster` puts programs and images into a folder, and this starts them. Everything belongs to a lab, and
//! ends with it. Needs root.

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
