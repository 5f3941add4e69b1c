//! Why an operation on a bridge failed.

use std::{io, path::PathBuf, time::Duration};

use crate::{
    OfPort,
    wire::{Version, WireError},
};

/// Why an operation on a bridge failed.
#[derive(Debug, thiserror::Error)]
pub enum SwitchError {
    /// There is no such bridge, or ovs-vswitchd is not running.
    #[error(
        "bridge {bridge} has no management socket at {socket}: does the bridge exist, and is ovs-vswitchd running?"
    )]
    SocketMissing {
        /// The bridge.
        bridge: String,
        /// Where the socket should be.
        socket: PathBuf,
    },
    /// The socket is there and does not accept.
    #[error("bridge {bridge} refuses connections at {socket}: is ovs-vswitchd running?")]
    Refused {
        /// The bridge.
        bridge: String,
        /// The socket.
        socket: PathBuf,
    },
    /// The system does not let us connect, or the connection broke.
    #[error("cannot {operation} on bridge {bridge}")]
    Connection {
        /// The bridge.
        bridge: String,
        /// The operation, as a verb.
        operation: &'static str,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The bridge closed the connection.
    #[error(
        "cannot {operation} on bridge {bridge}: it closed the connection. Was it deleted, or did ovs-vswitchd end?"
    )]
    Closed {
        /// The bridge.
        bridge: String,
        /// The operation, as a verb.
        operation: &'static str,
    },
    /// It took too long.
    #[error(
        "bridge {bridge} did not answer the request to {operation} within {after:?}: see the log of ovs-vswitchd"
    )]
    Timeout {
        /// The bridge.
        bridge: String,
        /// The operation, as a verb.
        operation: &'static str,
        /// How long was waited.
        after: Duration,
    },
    /// The bridge does not speak the version.
    #[error(
        "bridge {bridge} does not speak OpenFlow {version:?}: add it to the bridge's `protocols` column, or clear that column"
    )]
    Version {
        /// The bridge.
        bridge: String,
        /// The version that is needed.
        version: Version,
    },
    /// The bridge sent bytes that are no OpenFlow message.
    #[error("cannot {operation} on bridge {bridge}")]
    Malformed {
        /// The bridge.
        bridge: String,
        /// The operation, as a verb.
        operation: &'static str,
        /// What is wrong.
        #[source]
        source: WireError,
    },
    /// An answer came that has no end.
    #[error("cannot {operation} on bridge {bridge}: it sent more than {limit} entries")]
    Endless {
        /// The bridge.
        bridge: String,
        /// The operation, as a verb.
        operation: &'static str,
        /// How many are taken.
        limit: usize,
    },
    /// The bridge rejected a request.
    #[error("bridge {bridge} rejected {request}: {error}")]
    Rejected {
        /// The bridge.
        bridge: String,
        /// What it rejected; a flow as it was sent.
        request: String,
        /// The OpenFlow error's name, for example `OFPBAC_BAD_OUT_PORT`.
        error: String,
    },
    /// The bridge has no such port.
    #[error("bridge {bridge} has no port {ofport}")]
    NoSuchPort {
        /// The bridge.
        bridge: String,
        /// The requested port.
        ofport: OfPort,
    },
    /// A flow has a field or action that this crate reads and does not write, or is too long.
    #[error("`{part}` cannot be sent to bridge {bridge}: only known fields and actions can")]
    Unwritable {
        /// The bridge.
        bridge: String,
        /// The field or action.
        part: String,
    },
}
