//! Reads MAC change reports from the eBPF program attached to an uplink.

use std::{
    future::pending,
    iter,
    time::{Duration, Instant},
};

use neighsteer_datapath::mac_changes::{MacChange, MacChanges};
use tokio::io::{Interest, unix::AsyncFd};

use crate::agent::{ebpf::attach::MacChangeRing, errors::format_error_chain};

/// Maximum number of reports to read before yielding to packet-ins.
const MAX_BATCH: usize = 64;
/// Reports older than this are discarded. They accumulated while the ring buffer wasn't being read,
/// so newer ones may have been lost.
const MAX_REPORT_AGE: Duration = Duration::from_secs(2);

/// Reader for an uplink's eBPF ring buffer, if it has one.
#[derive(Debug, Default)]
pub(super) struct MacChangeReader {
    mac_change_ring: Option<MacChangeRing>,
    ring: Option<AsyncFd<MacChanges>>,
    opened_at: Option<Instant>,
    /// Number of reports lost because the ring buffer was full or they were read too late.
    pub(super) lost_reports: u64,
}

impl MacChangeReader {
    /// Reopens the ring buffer if `mac_change_ring` has changed.
    pub(super) fn reopen_if_changed(&mut self, mac_change_ring: Option<&MacChangeRing>) {
        if self.mac_change_ring.as_ref() == mac_change_ring {
            return;
        }
        self.mac_change_ring = mac_change_ring.cloned();
        self.ring = None;
        self.opened_at = Some(Instant::now());
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; `MacChanges` never changes its descriptor"
        )]
        let open = |mac_change_ring: &MacChangeRing| {
            anyhow::Ok(AsyncFd::with_interest(
                mac_change_ring.open()?,
                Interest::READABLE,
            )?)
        };
        match mac_change_ring.map(open).transpose() {
            Ok(ring) => self.ring = ring,
            Err(error) => {
                tracing::warn!(error = %format_error_chain(&*error), "cannot read changed MACs from the eBPF program; broadcast ARP requests will trigger packet-ins instead");
            }
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.ring.is_some()
    }

    /// Reads up to `MAX_BATCH` reports without blocking.
    pub(super) fn take_batch(&mut self) -> Vec<MacChange> {
        let changes = self
            .ring
            .as_mut()
            .map(AsyncFd::get_mut)
            .map(read_batch)
            .unwrap_or_default();
        self.discard_old(changes)
    }

    /// Waits for the next batch of reports, which may be empty. Never completes if there is no ring
    /// buffer. Cancel-safe.
    pub(super) async fn next(&mut self) -> Vec<MacChange> {
        let Some(ring) = &mut self.ring else {
            return pending().await;
        };
        let Ok(mut ready) = ring.readable_mut().await else {
            self.ring = None;
            return Vec::new();
        };
        let changes = read_batch(ready.get_inner_mut());
        if changes.len() < MAX_BATCH {
            ready.clear_ready();
        }
        self.discard_old(changes)
    }

    /// Drops stale reports and updates the loss counter.
    fn discard_old(&mut self, mut changes: Vec<MacChange>) -> Vec<MacChange> {
        // Each report carries the number of frames lost to a full buffer since the last read.
        self.lost_reports += changes
            .iter()
            .map(|change| u64::from(change.lost))
            .sum::<u64>();
        for old in changes.extract_if(.., |change| change.age >= MAX_REPORT_AGE) {
            // Don't count reports from before startup or `resume` as lost, since the agent wasn't
            // steering then.
            let arrived_while_open = self.opened_at.is_some_and(|at| old.age < at.elapsed());
            if arrived_while_open {
                self.lost_reports += 1;
            }
            if let Some(ring) = &mut self.ring {
                // Make the eBPF program report this sender's next frame again.
                ring.get_mut().forget_sender(&old);
            }
        }
        changes
    }
}

fn read_batch(ring: &mut MacChanges) -> Vec<MacChange> {
    iter::from_fn(|| ring.next()).take(MAX_BATCH).collect()
}
