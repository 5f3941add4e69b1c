//! The arguments that `cluster up` and `cluster test` share.

use std::path::PathBuf;

use crate::lab;

/// The size and the software of a cluster.
#[derive(clap::Args)]
pub(crate) struct Shape {
    /// Nodes on the segment
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=9))]
    pub(super) nodes: u8,
    /// Primary UDNs of each node
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) udns: u16,
    /// The release of OVN, as for `lab up`
    #[arg(long, value_name = "RELEASE", env = lab::VERSION_VARIABLE, default_value = "newest")]
    pub(super) ovn: String,
    /// The agent for the image [default: a debug build]
    #[arg(long, value_name = "FILE", env = "NEIGHSTEER_BIN")]
    pub(super) agent: Option<PathBuf>,
    /// The agent's image, as `podman save` or `docker save` writes it [default: one is made of --agent]
    #[arg(long, value_name = "FILE")]
    pub(super) image: Option<PathBuf>,
    /// The kubectl plugin [default: a debug build]
    #[arg(long, value_name = "FILE")]
    pub(super) plugin: Option<PathBuf>,
}
