//! Collects healing input from an uplink's eBPF program: reports of unanswered traffic, and replies
//! to probes. Also follows the host's own neighbour entries.
//!
//! A *path* is a neighbour's IP address together with the MAC that packets for it are sent to. A
//! path that carries no return traffic suggests that the MAC is stale.

use std::{
    collections::BTreeMap,
    iter,
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use neighsteer_common::{ids::Mac, peers::SUMMARY_MAC};
use neighsteer_datapath::{
    netlink::{WatchedNeighbour, watch_neighbours},
    paths::{PathReport, Paths},
};
use neighsteer_ovn::{
    base::time::Millis,
    healing::Peers,
    model::topology::BridgeGroup,
    neighbours::{NeighbourTable, Path, Traffic},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::watch,
    task::{JoinSet, spawn_blocking},
    time::timeout,
};

use crate::agent::{
    clock::Clock,
    ebpf::attach::{Attachments, PathMaps},
    errors::format_error_chain,
    monitor::kernel::host_interface,
};

type HostEntries = BTreeMap<IpAddr, WatchedNeighbour>;

/// Maximum number of reports per read. This exceeds the ring buffer's capacity, so a read always
/// drains everything queued before it began.
const MAX_REPORTS: usize = 8_192;

/// Reads the path reports from one uplink's eBPF maps.
#[derive(Debug)]
pub(super) struct Evidence {
    clock: Clock,
    /// Identifies the uplink's maps, and holds the open handle to them.
    open_maps: Option<(PathMaps, AsyncFd<Paths>)>,
    /// Whether the last read stopped before the ring buffer was empty.
    has_backlog: bool,
    /// Whether the program sees the traffic in both directions.
    pub(super) tracks_paths: bool,
    /// The host's port and its neighbour entries. Dropping this ends the task that reads them.
    host_entries: Option<(Arc<str>, watch::Receiver<HostEntries>)>,
}

/// Follows the entries of the interface that has the node's address, such as an accelerated VF. A DPU
/// has no such interface.
async fn watch_behind_representor(group: Arc<BridgeGroup>, entries: watch::Sender<HostEntries>) {
    const RETRY_PAUSE: Duration = Duration::from_secs(60);
    loop {
        let searched = Arc::clone(&group);
        if let Ok(name) = spawn_blocking(move || host_interface(&searched)).await
            && *name != *group.bridge
        {
            return watch_neighbours(name.into(), entries).await;
        }
        if timeout(RETRY_PAUSE, entries.closed()).await.is_ok() {
            return;
        }
    }
}

impl Evidence {
    pub(super) const fn new(clock: Clock) -> Self {
        Self {
            clock,
            open_maps: None,
            has_backlog: false,
            tracks_paths: false,
            host_entries: None,
        }
    }

    /// Follows the neighbour entries of the host on the bridge of `group`, or stops.
    pub(super) fn watch_host(&mut self, group: Option<&BridgeGroup>, tasks: &mut JoinSet<()>) {
        let port = group.map(|group| group.host.representor().unwrap_or(&group.bridge));
        if self.host_entries.as_ref().map(|(name, _)| name) == port {
            return;
        }
        self.host_entries = group.zip(port).map(|(group, port)| {
            let (sender, receiver) = watch::channel(BTreeMap::new());
            if group.host.representor().is_some() {
                tasks.spawn(watch_behind_representor(Arc::new(group.clone()), sender));
            } else {
                tasks.spawn(watch_neighbours(Arc::clone(port), sender));
            }
            (Arc::clone(port), receiver)
        });
    }

    /// Returns the MAC in the host's entry, and when it got there.
    pub(super) fn host_entry(&self, ip: IpAddr) -> Option<(Mac, Millis)> {
        let (_, entries) = self.host_entries.as_ref()?;
        let entry = *entries.borrow().get(&ip)?;
        Some((entry.mac, self.clock.time_of(entry.since.into_std())))
    }

    /// Reopens the uplink's maps if they have changed, and configures which traffic the program
    /// tracks.
    ///
    /// # Errors
    /// Returns the reason if unanswered packets cannot be detected on this uplink. Replies may
    /// still be reported.
    pub(super) fn sync_maps(
        &mut self,
        group: &BridgeGroup,
        attachments: &Attachments,
    ) -> Result<(), String> {
        self.tracks_paths = false;
        let maps = attachments.path_maps(group);
        if let Some((current, _)) = &self.open_maps
            && maps.as_ref() != Ok(current)
        {
            self.open_maps = None;
        }
        let maps = maps?;
        if self.open_maps.is_none() {
            let paths = maps.open().map_err(|error| format_error_chain(&error))?;
            #[expect(
                deprecated,
                reason = "the replacement is unsafe; `Paths` never changes its descriptor"
            )]
            let paths = AsyncFd::with_interest(paths, Interest::READABLE);
            self.open_maps = Some((maps, paths.map_err(|error| format_error_chain(&error))?));
        }

        let blind_spot = attachments.path_blind_spot(group);
        if let Some((_, paths)) = &mut self.open_maps {
            let result = match blind_spot {
                // Return traffic would be missed, so track neither subnets nor neighbours.
                Some(_) => paths.get_mut().track(&[], /* track_neighbours */ false),
                None => paths
                    .get_mut()
                    .track(&subnets(group), /* track_neighbours */ true),
            };
            result.map_err(|error| format_error_chain(&error))?;
        }
        self.tracks_paths = blind_spot.is_none();
        match blind_spot {
            Some(reason) => Err(reason),
            None => Ok(()),
        }
    }

    /// Returns `true` if [`take_reports`](Self::take_reports) should be called. Otherwise, arranges
    /// for the task to be woken when a report arrives.
    pub(super) fn has_reports(&self, context: &mut Context<'_>) -> bool {
        if let Some((_, paths)) = &self.open_maps
            && let Poll::Ready(Ok(mut ready)) = paths.poll_read_ready(context)
        {
            ready.clear_ready();
            return true;
        }
        self.has_backlog
    }

    pub(super) fn take_reports(&mut self) -> Vec<PathReport> {
        let reports: Vec<_> = iter::from_fn(|| {
            let (_, paths) = self.open_maps.as_mut()?;
            paths.get_mut().next_report()
        })
        .take(MAX_REPORTS)
        .collect();
        self.has_backlog = reports.len() == MAX_REPORTS;
        reports
    }

    /// Configures the program to report replies for these addresses. Returns `false` on failure.
    pub(super) fn try_watch_replies(
        &mut self,
        probed: &BTreeMap<IpAddr, Mac>,
        table: &NeighbourTable,
    ) -> bool {
        if let Some((_, paths)) = &mut self.open_maps
            && let Err(error) = paths
                .get_mut()
                .set_probed(probed, |ip, mac| table.is_replaced(ip, mac))
        {
            tracing::debug!(error = %format_error_chain(&error), "delaying probes because their replies would be missed");
            return false;
        }
        true
    }

    /// Returns the traffic on a path, or `None` if the uplink gives no evidence.
    pub(super) fn traffic(&self, (ip, mac): Path) -> Option<Traffic> {
        let (_, paths) = self.open_maps.as_ref().filter(|_| self.tracks_paths)?;
        let slot = paths.get_ref().slot(ip, mac);
        Some(slot.map(Traffic::from).unwrap_or_default())
    }

    /// Returns the summary of an EgressIP's peers, if the program has one.
    pub(super) fn peers(&self, ip: IpAddr) -> Option<Peers> {
        let (_, paths) = self.open_maps.as_ref()?;
        paths.get_ref().slot(ip, Mac(SUMMARY_MAC)).map(Peers::from)
    }

    /// Returns how many ARP or NDP frames have recently left by the uplink, by tick.
    pub(super) fn sent_frames(&self, family_of: IpAddr) -> Vec<(Millis, u32)> {
        let paths = self.open_maps.iter();
        paths
            .flat_map(|(_, paths)| paths.get_ref().sent_frames(family_of))
            .map(|(tick, count)| (Traffic::time_of_tick(tick), count))
            .collect()
    }
}

/// Returns the node's addresses and their prefix lengths. The length is `u8::MAX` for an address
/// outside every on-link subnet.
fn subnets(group: &BridgeGroup) -> Vec<(IpAddr, u8)> {
    let prefix_length = |ip| {
        let network = group
            .on_link
            .networks()
            .find(|network| network.contains(ip));
        network.map_or(u8::MAX, |network| network.length)
    };
    group
        .node_addresses
        .iter()
        .map(|ip| (*ip, prefix_length(*ip)))
        .collect()
}
