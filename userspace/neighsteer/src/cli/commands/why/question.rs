//! Defines the input to `why`, which is shared by the CLI and the `/why` HTTP endpoint.

use std::net::IpAddr;

/// The sender and the address that `why` checks.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Query {
    /// A UDN as NAMESPACE/NAME, a cluster UDN, `default`, a namespace, a pod as NAMESPACE/POD, or a
    /// gateway router
    #[arg(value_name = "NETWORK|ROUTER|POD")]
    pub(super) from: String,
    /// The address that the network or pod cannot reach
    pub(super) address: IpAddr,
    /// Send nothing: use what the running agent has seen
    #[arg(long)]
    pub(super) passive: bool,
    /// Whether the request came from the `/why` endpoint, which does not support probing.
    #[arg(skip)]
    pub(super) is_http_request: bool,
}
