//! Detects when OVN's shared meter is persistently dropping the routers' ARP requests.

use crate::{base::time::Millis, model::constants::ARP_RESOLVE};

/// How long the meter is still considered overloaded after the last drop.
const DROPS_HOLD_MS: u64 = 60_000;

/// Distinguishes sustained overload of OVN's `arp-resolve` meter, e.g. during a scan, from a short
/// burst.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestDrops {
    /// Whether the previous call to `read` saw new `arp-resolve` drops.
    had_drops: bool,
    overloaded_until: Millis,
}

impl RequestDrops {
    /// Records the names of the meters that dropped packets since the last call. Returns `true` if
    /// `arp-resolve` appeared in two consecutive calls within the last minute.
    pub fn read<'a>(&mut self, meters: impl IntoIterator<Item = &'a str>, now: Millis) -> bool {
        let has_drops = meters
            .into_iter()
            .any(|meter| meter.starts_with(ARP_RESOLVE));
        if self.had_drops && has_drops {
            self.overloaded_until = now.after(DROPS_HOLD_MS);
        }
        self.had_drops = has_drops;
        now < self.overloaded_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sustained_drops_report_overload_for_a_minute() {
        let resolve_meter = "arp-resolve-rate-limiter";
        let other_meter = "arp-rate-limiter";
        let mut meter = RequestDrops::default();
        let readings = [
            resolve_meter,
            other_meter,
            resolve_meter,
            resolve_meter,
            other_meter,
        ];
        let is_overloaded = readings.map(|name| meter.read([name], Millis(1)));
        assert_eq!(is_overloaded, [false, false, false, true, true]);
        assert!(!meter.read([], Millis(1 + DROPS_HOLD_MS)));
    }
}
