//! Keeps a copy of one interface's neighbour entries up to date from the kernel's notifications
//! (rtnetlink(7), `RTMGRP_NEIGH`). Reading the copy never waits for the RTNL lock.

use std::{
    collections::BTreeMap, convert::Infallible, io, net::IpAddr, os::fd::AsRawFd as _, sync::Arc,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use nix::{
    errno::Errno,
    net::if_::if_nametoindex,
    sys::socket::{NetlinkAddr, SockFlag, SockProtocol, bind},
};
use tokio::{
    net::unix::pipe,
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    message::split_message,
    neighbour::{LEARNT, NEW_NEIGHBOUR, neighbours_in_states, parse_entry},
    socket::open,
};

/// `RTMGRP_NEIGH`.
const NEIGHBOUR_GROUP: u32 = 4;
/// The pause between two batches of notifications, and the most notifications in a batch. The socket
/// overflows in a flood, and the entries are then listed again.
const BATCH_PAUSE: Duration = Duration::from_millis(20);
const MAX_BATCH: usize = 512;
const MAX_NOTIFICATION_BYTES: usize = 1_024;
/// The longest pause before a new subscription after an error.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(2);

type Entries = BTreeMap<IpAddr, WatchedNeighbour>;

/// The copy of one neighbour entry.
#[derive(Clone, Copy, Debug)]
pub struct WatchedNeighbour {
    /// The entry's MAC.
    pub mac: Mac,
    /// Since when the entry is known to have that MAC.
    pub since: Instant,
}

impl WatchedNeighbour {
    /// Returns the entry that follows `old`.
    fn after(old: Option<&Self>, mac: Mac) -> Self {
        let unchanged = old.filter(|old| old.mac == mac);
        let since = unchanged.map_or_else(Instant::now, |old| old.since);
        Self { mac, since }
    }
}

/// Keeps the entries that the kernel has learnt on `interface` in `entries`, until all receivers are
/// dropped. The copy is empty while the entries cannot be read.
pub async fn watch_neighbours(interface: Arc<str>, entries: watch::Sender<Entries>) {
    let mut pause = BATCH_PAUSE;
    let mut before_overflow = Entries::new();
    loop {
        let started_at = Instant::now();
        let Err(error) = tokio::select! {
            result = follow(&interface, &entries, &before_overflow) => result,
            () = entries.closed() => return,
        };
        tracing::debug!(%interface, %error, "cannot follow the host's neighbour entries; trying again");
        before_overflow = entries.send_replace(Entries::new());
        // Notifications for any interface can overflow the socket, and say nothing about this one.
        if error.raw_os_error() != Some(Errno::ENOBUFS as i32) {
            before_overflow.clear();
        }
        pause = if started_at.elapsed() > MAX_RETRY_PAUSE {
            BATCH_PAUSE
        } else {
            (pause * 2).min(MAX_RETRY_PAUSE)
        };
        sleep(pause).await;
    }
}

/// Subscribes before it lists the entries, so that no change is missed.
async fn follow(
    interface: &Arc<str>,
    entries: &watch::Sender<Entries>,
    previous: &Entries,
) -> io::Result<Infallible> {
    let index = if_nametoindex(&**interface)?;
    let socket = open(SockProtocol::NetlinkRoute, SockFlag::SOCK_NONBLOCK)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, NEIGHBOUR_GROUP))?;
    let notifications = pipe::Receiver::from_owned_fd_unchecked(socket)?;
    let name = Arc::clone(interface);
    let listed = spawn_blocking(move || neighbours_in_states(&name, LEARNT)).await??;
    entries.send_replace(
        listed
            .into_iter()
            .map(|(address, mac)| {
                (
                    address,
                    WatchedNeighbour::after(previous.get(&address), mac),
                )
            })
            .collect(),
    );

    let mut buffer = [0; MAX_NOTIFICATION_BYTES];
    loop {
        notifications.readable().await?;
        if if_nametoindex(&**interface)? != index {
            return Err(io::Error::other("the interface was created again"));
        }
        for _ in 0..MAX_BATCH {
            let length = match notifications.try_read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                length => length?,
            };
            if let Some((kind, body, _)) = buffer.get(..length).and_then(split_message)
                && let Some((address, mac)) = parse_entry(body, index, LEARNT)
            {
                entries.send_modify(|entries| {
                    let old = entries.remove(&address);
                    if let Some(mac) = mac.filter(|_| kind == NEW_NEIGHBOUR) {
                        entries.insert(address, WatchedNeighbour::after(old.as_ref(), mac));
                    }
                });
            }
        }
        sleep(BATCH_PAUSE).await;
    }
}
