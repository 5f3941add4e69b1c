//! Says whether a second live MAC is known for an address, such as a former holder's or a proxy's.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::inputs::{Path, View};
use crate::{base::time::Millis, model::gateway::known_macs::share_load_balancing_group};

/// The most records. Without its record, a dead MAC makes one more repair slow.
const MAX_RECORDS: usize = 16_384;
/// The eBPF program's time of a reply can be this much before the agent's time of the request.
const CLOCK_ERROR_MS: u64 = 50;

/// When each MAC has last failed to reply, or time 0 for one that only a row has shown. The broadcast
/// MAC has the last request to all hosts that got a reply, which the live MACs have all replied to.
#[derive(Clone, Debug, Default)]
pub(super) struct OtherMacs(BTreeMap<Path, Millis>);

impl OtherMacs {
    /// Records that a MAC has not replied at `at`.
    pub(super) fn record(&mut self, path: Path, at: Millis) {
        let record = self.0.entry(path).or_default();
        *record = at.max(*record);
        if self.0.len() > MAX_RECORDS {
            self.0.pop_last();
        }
    }

    /// Records that a MAC has sent a frame, which the view may show later.
    pub(super) fn on_frame(&mut self, path: Path) {
        self.0.entry(path).and_modify(|at| *at = Millis::default());
    }

    /// Whether a MAC has failed to reply after `since`, and has sent no frame after that.
    pub(super) fn has_failed_since(&self, path: Path, since: Millis, view: &impl View) -> bool {
        let claim = view.claimants(path.0).into_iter().find(|it| it.0 == path.1);
        let since = claim.map_or(since, |(_, at)| at.max(since));
        self.0.get(&path).is_some_and(|at| *at > since)
    }

    /// Whether a MAC other than `mac` is known for `ip`, and has not been found dead since its last
    /// frame or answer. `destination` is that of the traffic through the address.
    pub(super) fn is_known(&self, (ip, mac): Path, destination: IpAddr, view: &impl View) -> bool {
        let failed_at = |mac| self.0.get(&(ip, mac)).copied().unwrap_or_default();
        let recorded = self.0.range((ip, Mac([0; 6]))..(ip, Mac::BROADCAST));
        let answered_at = |mac| view.traffic((destination, mac))?.answered_at;
        let from_rows = recorded.map(|(path, _)| path.1).chain(view.macs_in_use(ip));
        let from_rows = from_rows.map(|mac| (mac, answered_at(mac).unwrap_or_default()));
        let mut macs = view.claimants(ip).into_iter().chain(from_rows);
        macs.any(|(other, seen_at)| {
            other != mac
                && !share_load_balancing_group(other, mac)
                && seen_at.after(CLOCK_ERROR_MS) >= failed_at(other).max(failed_at(Mac::BROADCAST))
        })
    }
}
