//! Ensures that only one `why` process probes a neighbour at a time. Otherwise, a second run could
//! mistake rows changed by the first probe for the original state.

use std::{
    io,
    net::IpAddr,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    time::Duration,
};

use anyhow::{Context as _, bail};
use tokio::time::{Instant, sleep};

use super::examiner::POLL_INTERVAL;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Acquires the lock, which is held until the returned socket is dropped. We use an abstract socket
/// because it needs no file and is visible to both the host and the agent's pod.
pub(super) async fn acquire(neighbour: IpAddr) -> anyhow::Result<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("neighsteer-why-{neighbour}"))?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        match UnixDatagram::bind_addr(&name) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => sleep(POLL_INTERVAL).await,
            result => {
                return result.with_context(|| format!("cannot lock the probe of {neighbour}"));
            }
        }
    }
    bail!(
        "another `neighsteer why` is probing {neighbour}: wait for it to finish, or use --passive"
    )
}
