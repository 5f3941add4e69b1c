//! Command-line arguments shared by `cluster up` and `cluster test`.

use std::path::PathBuf;

use crate::lab;

/// The cluster's size and the software it runs.
#[derive(clap::Args)]
pub(crate) struct ClusterOptions {
    /// Number of nodes on the segment
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=9))]
    pub(super) nodes: u8,
    /// Number of primary UDNs per node
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) udns: u16,
    /// OVN release to use, as in `lab up`
    #[arg(long, value_name = "RELEASE", env = lab::VERSION_VARIABLE, default_value = "newest")]
    pub(super) ovn: String,
    /// The agent for the image [default: a debug build]
    #[arg(long, value_name = "FILE", env = "NEIGHSTEER_BIN")]
    pub(super) agent: Option<PathBuf>,
    /// Agent image archive from `podman save` or `docker save` [default: built from --agent]
    #[arg(long, value_name = "FILE")]
    pub(super) image: Option<PathBuf>,
    /// The kubectl plugin [default: a debug build]
    #[arg(long, value_name = "FILE")]
    pub(super) plugin: Option<PathBuf>,
}
