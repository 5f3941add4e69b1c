//! The error type for OpenFlow operations.

use std::{io, path::PathBuf, time::Duration};

use neighsteer_common::ids::OfPort;

use crate::wire::{Version, WireError};

/// An error returned by an operation on a bridge.
#[derive(Debug, thiserror::Error)]
pub enum SwitchError {
    /// The management socket is missing: there is no such bridge, or ovs-vswitchd is not running.
    #[error(
        "bridge {bridge} has no management socket at {socket}: does the bridge exist, and is \
         ovs-vswitchd running?"
    )]
    SocketMissing {
        /// The bridge's name.
        bridge: String,
        /// The expected socket path.
        socket: PathBuf,
    },
    /// The management socket exists, but refuses connections.
    #[error("bridge {bridge} refuses connections at {socket}: is ovs-vswitchd running?")]
    Refused {
        /// The bridge's name.
        bridge: String,
        /// The management socket's path.
        socket: PathBuf,
    },
    /// An I/O error not covered by `SocketMissing`, `Refused` or `Closed`.
    #[error("cannot {operation} on bridge {bridge}")]
    Connection {
        /// The bridge's name.
        bridge: String,
        /// The failed operation, such as `list the flows`.
        operation: &'static str,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The bridge closed the connection.
    #[error(
        "cannot {operation} on bridge {bridge}: it closed the connection. Was it deleted, or did \
         ovs-vswitchd exit?"
    )]
    Closed {
        /// The bridge's name.
        bridge: String,
        /// The failed operation, such as `list the flows`.
        operation: &'static str,
    },
    /// The operation timed out.
    #[error(
        "bridge {bridge} did not answer the request to {operation} within {after:?}: see the log \
         of ovs-vswitchd"
    )]
    Timeout {
        /// The bridge's name.
        bridge: String,
        /// The failed operation, such as `list the flows`.
        operation: &'static str,
        /// The timeout that expired.
        after: Duration,
    },
    /// The bridge does not support the OpenFlow version that the operation needs.
    #[error(
        "bridge {bridge} does not speak OpenFlow {version:?}: add it to the bridge's `protocols` \
         column, or clear that column"
    )]
    Version {
        /// The bridge's name.
        bridge: String,
        /// The required version.
        version: Version,
    },
    /// The bridge sent a malformed OpenFlow message.
    #[error("cannot {operation} on bridge {bridge}")]
    Malformed {
        /// The bridge's name.
        bridge: String,
        /// The failed operation, such as `list the flows`.
        operation: &'static str,
        /// The structure that could not be decoded.
        #[source]
        source: WireError,
    },
    /// A multipart reply has too many entries.
    #[error("cannot {operation} on bridge {bridge}: it sent more than {limit} entries")]
    Endless {
        /// The bridge's name.
        bridge: String,
        /// The failed operation, such as `list the flows`.
        operation: &'static str,
        /// The maximum number of entries.
        limit: usize,
    },
    /// The bridge rejected a request.
    #[error("bridge {bridge} rejected {request}: {error}")]
    Rejected {
        /// The bridge's name.
        bridge: String,
        /// A description of the rejected request, such as the text of a flow.
        request: String,
        /// The OpenFlow error's name, for example `OFPBAC_BAD_OUT_PORT`.
        error: String,
    },
    /// The port does not exist on the bridge.
    #[error("bridge {bridge} has no port {ofport}")]
    NoSuchPort {
        /// The bridge's name.
        bridge: String,
        /// The requested port.
        ofport: OfPort,
    },
    /// A flow has a field or action that this crate cannot encode, or a message would be too long.
    #[error(
        "cannot encode `{part}` for bridge {bridge}: it is an unknown field or action, or too long"
    )]
    Unwritable {
        /// The bridge's name.
        bridge: String,
        /// The field or action.
        part: String,
    },
}
