//! Whether OVN's shared meter drops the routers' ARP requests.

use crate::{base::time::Millis, model::constants::ARP_RESOLVE};

/// For how long requests count as dropped after the last drop, ms.
const DROPS_HOLD_MS: u64 = 60_000;

/// Distinguishes a lasting overload of OVN's `arp-resolve` meter, as in a scan, from a burst.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestDrops {
    /// Whether OVN's `arp-resolve` meter had new drops at the last call of `read`.
    had_drops: bool,
    until: Millis,
}

impl RequestDrops {
    /// Records the names of the meters that have dropped packets since the last call. Returns whether `arp-resolve` has
    /// dropped requests in two calls in a row within the last minute.
    pub fn read<'a>(&mut self, meters: impl IntoIterator<Item = &'a str>, now: Millis) -> bool {
        let has_drops = meters
            .into_iter()
            .any(|meter| meter.starts_with(ARP_RESOLVE));
        if std::mem::replace(&mut self.had_drops, has_drops) && has_drops {
            self.until = now.after(DROPS_HOLD_MS);
        }
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_drops_count_for_a_minute_and_one_burst_does_not() {
        let shared = "arp-resolve-rate-limiter";
        let other = "arp-rate-limiter";
        let mut meter = RequestDrops::default();
        let readings = [shared, other, shared, shared, other];
        let found = readings.map(|name| meter.read([name], Millis(1)));
        assert_eq!(found, [false, false, false, true, true]);
        assert!(!meter.read([], Millis(1 + DROPS_HOLD_MS)));
    }
}
