//! Reads the changed MACs that the eBPF program of an uplink reports.

use std::{future::pending, iter};

use tokio::io::{Interest, unix::AsyncFd};

use crate::{
    agent::{ebpf::attach::Reporting, errors::chain},
    datapath::{MacChange, MacChanges},
};

/// The most reports that are read before packet-ins get their turn.
const MAX_AT_ONCE: usize = 64;

/// Reads neighbours' MAC changes from the ring buffer of one uplink's eBPF program, if there is one.
#[derive(Debug, Default)]
pub(super) struct Reader {
    reporting: Option<Reporting>,
    ring: Option<AsyncFd<MacChanges>>,
}

impl Reader {
    /// Switches to the ring buffer of `reporting`, if that has changed.
    pub(super) fn follow(&mut self, reporting: Option<&Reporting>) {
        if self.reporting.as_ref() == reporting {
            return;
        }
        self.reporting = reporting.cloned();
        self.ring = None;
        #[expect(
            deprecated,
            reason = "its successor is unsafe, for a rule that `MacChanges` keeps: it owns one descriptor for life"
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
        ring.map(read).unwrap_or_default()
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
        changes
    }
}

fn read(ring: &mut MacChanges) -> Vec<MacChange> {
    iter::from_fn(|| ring.next()).take(MAX_AT_ONCE).collect()
}
