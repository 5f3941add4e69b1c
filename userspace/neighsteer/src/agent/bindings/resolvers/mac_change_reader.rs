//! Reads the changed MACs that the eBPF program of an uplink reports.

use std::{
    future::pending,
    iter,
    time::{Duration, Instant},
};

use tokio::io::{Interest, unix::AsyncFd};

use crate::{
    agent::{ebpf::attach::Reporting, errors::chain},
    datapath::{MacChange, MacChanges},
};

/// The most reports that are read before packet-ins get their turn.
const MAX_AT_ONCE: usize = 64;
/// Older reports are discarded: they queued up while nothing read the ring buffer, so newer ones may have been lost.
const MAX_REPORT_AGE: Duration = Duration::from_secs(2);

/// Reads neighbours' MAC changes from the ring buffer of one uplink's eBPF program, if there is one.
#[derive(Debug, Default)]
pub(super) struct Reader {
    reporting: Option<Reporting>,
    ring: Option<AsyncFd<MacChanges>>,
    opened: Option<Instant>,
    /// How many reports found the ring buffer full, or were read too late.
    pub(super) lost: u64,
}

impl Reader {
    /// Switches to the ring buffer of `reporting`, if that has changed.
    pub(super) fn follow(&mut self, reporting: Option<&Reporting>) {
        if self.reporting.as_ref() == reporting {
            return;
        }
        self.reporting = reporting.cloned();
        self.ring = None;
        self.opened = Some(Instant::now());
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; `MacChanges` never changes its descriptor"
        )]
        let open = |reporting: &Reporting| {
            anyhow::Ok(AsyncFd::with_interest(
                reporting.open()?,
                Interest::READABLE,
            )?)
        };
        match reporting.map(open).transpose() {
            Ok(ring) => self.ring = ring,
            Err(error) => {
                tracing::warn!(error = %chain(&*error), "cannot read changed MACs from the eBPF program; broadcast ARP requests make packet-ins instead");
            }
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.ring.is_some()
    }

    /// Takes up to `MAX_AT_ONCE` of the reports that are available now, without waiting.
    pub(super) fn take(&mut self) -> Vec<MacChange> {
        let ring = self.ring.as_mut().map(AsyncFd::get_mut);
        let changes = ring.map(read).unwrap_or_default();
        self.discard_old(changes)
    }

    /// Waits for the next reports, and may return none; forever pending without a ring buffer. Cancel-safe.
    pub(super) async fn next(&mut self) -> Vec<MacChange> {
        let Some(ring) = &mut self.ring else {
            return pending().await;
        };
        let Ok(mut ready) = ring.readable_mut().await else {
            self.ring = None;
            return Vec::new();
        };
        let changes = read(ready.get_inner_mut());
        if changes.len() < MAX_AT_ONCE {
            ready.clear_ready();
        }
        self.discard_old(changes)
    }

    /// Discards the reports that are too old, and counts the losses.
    fn discard_old(&mut self, mut changes: Vec<MacChange>) -> Vec<MacChange> {
        self.lost += changes
            .iter()
            .map(|change| u64::from(change.lost))
            .sum::<u64>();
        for old in changes.extract_if(.., |change| change.age >= MAX_REPORT_AGE) {
            // Reports from before a start or `resume` are no loss: the agent did not steer then.
            self.lost += u64::from(self.opened.is_some_and(|at| old.age < at.elapsed()));
            if let Some(ring) = &mut self.ring {
                ring.get_mut().report_again(&old);
            }
        }
        changes
    }
}

fn read(ring: &mut MacChanges) -> Vec<MacChange> {
    iter::from_fn(|| ring.next()).take(MAX_AT_ONCE).collect()
}
