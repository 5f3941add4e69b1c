//! Access to the mirror's internals, for tests.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use super::{Mirror, evaluate::Decision};
use crate::{
    base::time::Now,
    mirroring::mirror::{reasons::Skip, row_key::Key},
};

impl Mirror {
    pub(in crate::mirroring::mirror) const fn limit_in_flight(&mut self, in_flight: usize) {
        self.settings.in_flight = in_flight;
    }

    /// Returns `true` if the neighbour is not admitted because it is over the limit, never
    /// mirrored, or unknown.
    pub(in crate::mirroring::mirror) fn is_left_out(&self, ip: IpAddr) -> bool {
        !self.admission.is_admitted(ip)
    }

    /// Returns the port and address of each follower row whose write is delayed or in flight.
    pub(in crate::mirroring::mirror) fn held_back(&self, now: Now) -> BTreeSet<(Arc<str>, IpAddr)> {
        let followers = self.group.followers.iter();
        let ips = || self.admission.ips();
        followers
            .flat_map(|(slot, follower)| ips().map(move |ip| (follower, Key { ip, slot: *slot })))
            .filter(|(_, key)| {
                let view = self.neighbour_view(key.ip, now);
                let decision = view.map(|view| self.decide_row(*key, &view));
                matches!(
                    decision,
                    Ok(Decision::Skip(Skip::HeldBack | Skip::InFlight, _))
                )
            })
            .map(|(follower, key)| (Arc::clone(&follower.port), key.ip))
            .collect()
    }
}
