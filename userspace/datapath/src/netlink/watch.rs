//! Keeps a table of network interfaces up to date by subscribing to kernel link notifications
//! (rtnetlink(7), `RTMGRP_LINK`).

use std::{io, os::fd::AsRawFd as _, time::Duration};

use nix::sys::socket::{NetlinkAddr, SockFlag, SockProtocol, bind};
use tokio::{
    net::unix::pipe,
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::sleep,
};

use super::{LinkTable, link::links, socket::open};

/// `RTMGRP_LINK`.
const LINK_GROUP: u32 = 1;
/// How long to batch notifications before listing the interfaces again. Each listing takes the
/// kernel's RTNL lock.
const MIN_LIST_INTERVAL: Duration = Duration::from_millis(50);

/// A live view of the interfaces in this network namespace. Dropping it aborts the background task.
#[derive(Debug)]
pub struct LinkWatch {
    table: watch::Receiver<LinkTable>,
    task: JoinHandle<()>,
}

/// The background task has exited, so there will be no further updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task that watches the interfaces has ended")]
pub struct LinkWatchEnded;

impl LinkWatch {
    /// Starts watching the interfaces. Subscribes before the initial listing so that no change is
    /// missed.
    ///
    /// # Errors
    /// If opening the netlink socket or the initial dump fails.
    pub async fn start() -> io::Result<Self> {
        let socket = open(SockProtocol::NetlinkRoute, SockFlag::SOCK_NONBLOCK)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, LINK_GROUP))?;
        // tokio's pipe type works for any readable descriptor, including this socket.
        let notifications = pipe::Receiver::from_owned_fd_unchecked(socket)?;
        let (sender, table) = watch::channel(spawn_blocking(links).await??);
        let task = tokio::spawn(watch_links(notifications, sender));
        Ok(Self { table, task })
    }

    /// Returns the current interfaces and marks them as seen for [`Self::changed`].
    #[must_use]
    pub fn table(&mut self) -> LinkTable {
        self.table.borrow_and_update().clone()
    }

    /// Waits for a change since [`Self::table`] or this method last returned, even one that was
    /// undone. Cancel-safe.
    ///
    /// # Errors
    /// If the background task has exited.
    pub async fn changed(&mut self) -> Result<(), LinkWatchEnded> {
        self.table.changed().await.map_err(|_| LinkWatchEnded)
    }
}

impl Drop for LinkWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Lists all interfaces again whenever a notification arrives. The payload is ignored, so dropped
/// notifications are harmless.
async fn watch_links(notifications: pipe::Receiver, sender: watch::Sender<LinkTable>) {
    let mut is_up_to_date = true;
    loop {
        // After a failed listing, retry without waiting for another notification.
        if is_up_to_date && let Err(error) = notifications.readable().await {
            tracing::error!(%error, "cannot read link notifications from netlink");
            return;
        }
        sleep(MIN_LIST_INTERVAL).await;
        // Drain the socket.
        while notifications
            .try_read(&mut [0; 16])
            .is_ok_and(|length| length > 0)
        {}
        let result = spawn_blocking(links).await.map_err(io::Error::other);
        is_up_to_date = match result.flatten() {
            Ok(links) => {
                sender.send_if_modified(|table| {
                    let changed = *table != links;
                    *table = links;
                    changed
                });
                true
            }
            Err(error) => {
                tracing::warn!(%error, "cannot list the interfaces; trying again");
                sleep(Duration::from_secs(1)).await;
                false
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn table_includes_loopback() {
        let mut watch = LinkWatch::start().await.unwrap();
        let table = watch.table();
        assert!(table.values().any(|link| &*link.name == "lo"), "{table:?}");
    }

    #[tokio::test]
    async fn dropping_watch_aborts_task() {
        let watch = LinkWatch::start().await.unwrap();
        let task = watch.task.abort_handle();
        drop(watch);
        let finished = async {
            while !task.is_finished() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), finished)
            .await
            .expect("the task should end with its watch");
    }
}
