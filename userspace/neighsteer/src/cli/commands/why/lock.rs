//! Lets one `why` at a time probe a neighbour. A concurrent run would mistake the rows that the first probe has changed for the original ones.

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

/// Waits for the lock, which lasts as long as the socket. An abstract socket needs no file, and the host shares it with
/// the agent's pod.
pub(super) async fn acquire(neighbor: IpAddr) -> anyhow::Result<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("neighsteer-why-{neighbor}"))?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        match UnixDatagram::bind_addr(&name) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => sleep(POLL_INTERVAL).await,
            bound => return bound.with_context(|| format!("cannot lock the probe of {neighbor}")),
        }
    }
    bail!("another `neighsteer why` is probing {neighbor}: wait for its end, or use --passive")
}
