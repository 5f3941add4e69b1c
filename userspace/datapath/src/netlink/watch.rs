//! Follows the interfaces by the kernel's notifications (rtnetlink(7), `RTMGRP_LINK`).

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
/// The delay from a notification to the next listing of interfaces, which covers all notifications until then. A
/// listing takes the kernel's RTNL lock.
const MIN_LIST_INTERVAL: Duration = Duration::from_millis(50);

/// An up-to-date table of this network namespace's interfaces. Dropping it ends its background task.
#[derive(Debug)]
pub struct LinkWatch {
    table: watch::Receiver<LinkTable>,
    task: JoinHandle<()>,
}

/// No more link notifications will come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task that follows the interfaces has ended")]
pub struct LinkWatchEnded;

impl LinkWatch {
    /// Lists the interfaces and follows them from then on: nothing between the two is missed.
    ///
    /// # Errors
    /// If the kernel refuses the netlink socket or the dump.
    pub async fn start() -> io::Result<Self> {
        let socket = open(SockProtocol::NetlinkRoute, SockFlag::SOCK_NONBLOCK)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, LINK_GROUP))?;
        // tokio's pipe type works for any readable descriptor, including this socket.
        let notifications = pipe::Receiver::from_owned_fd_unchecked(socket)?;
        let (sender, table) = watch::channel(spawn_blocking(links).await??);
        let task = tokio::spawn(follow(notifications, sender));
        Ok(Self { table, task })
    }

    /// The current interfaces. [`Self::changed`] waits for a change from this table.
    #[must_use]
    pub fn table(&mut self) -> LinkTable {
        self.table.borrow_and_update().clone()
    }

    /// Waits for a change since [`Self::table`] or this method last returned, even one that was undone. Cancel-safe.
    ///
    /// # Errors
    /// If the background task has ended.
    pub async fn changed(&mut self) -> Result<(), LinkWatchEnded> {
        self.table.changed().await.map_err(|_| LinkWatchEnded)
    }
}

impl Drop for LinkWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Lists the interfaces after any notification. A notification's content does not matter, and neither do lost
/// notifications.
async fn follow(notifications: pipe::Receiver, sender: watch::Sender<LinkTable>) {
    let mut is_up_to_date = true;
    loop {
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
        let listed = spawn_blocking(links).await.map_err(io::Error::other);
        is_up_to_date = match listed.flatten() {
            Ok(links) => {
                sender.send_if_modified(|table| {
                    let changed = *table != links;
                    *table = links;
                    changed
                });
                true
            }
            Err(error) => {
                tracing::warn!(%error, "interfaces cannot be listed; trying again");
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
    async fn the_loopback_interface_is_listed() {
        let mut watch = LinkWatch::start().await.unwrap();
        let table = watch.table();
        assert!(table.values().any(|link| &*link.name == "lo"), "{table:?}");
    }

    #[tokio::test]
    async fn the_task_ends_with_the_watch() {
        let watch = LinkWatch::start().await.unwrap();
        let task = watch.task.abort_handle();
        drop(watch);
        while !task.is_finished() {
            tokio::task::yield_now().await;
        }
    }
}
