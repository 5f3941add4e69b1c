//! Tells from an uplink's packet counts whether its packets reach the eBPF program.
//!
//! The order of the tc programs cannot tell: most programs pass packets on, and listing TCX programs
//! needs a capability that the agent usually lacks.

use neighsteer_datapath::other_programs::PacketCounts;

/// After this many readings with unseen packets and no seen one, the packets count as hidden. Fewer prove
/// nothing, because many drivers update their statistics only every second or two.
const MIN_READINGS: u8 = 3;
/// Nothing counts as hidden after this many readings without an unseen packet.
const MAX_IDLE_READINGS: u8 = 3;

/// Whether the eBPF program sees an uplink's packets. Worse states are greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visibility {
    #[default]
    Full,
    /// The latest packets were not seen. That raises no alarm, and is no evidence for an incident.
    Doubtful,
    /// The packets are hidden, for this reason.
    Hidden(String),
}

impl Visibility {
    /// Returns why the packets are hidden, if they are.
    pub(crate) fn into_reason(self) -> Option<String> {
        match self {
            Self::Hidden(reason) => Some(reason),
            _ => None,
        }
    }
}

/// The [`Visibility`] in one direction.
#[derive(Clone, Debug, Default)]
pub(super) struct Tracker {
    pub(super) visibility: Visibility,
    /// The program's count of data packets, and the interface's highest count of them since that changed.
    baseline: Option<(u64, i128)>,
    unseen_readings: u8,
    idle_readings: u8,
    /// Whether the program has seen no data packet since it was moved to the first place.
    has_moved_in_vain: bool,
}

impl Tracker {
    /// Starts anew with another program. Hidden packets stay so until that program sees one.
    pub(super) fn restart(&mut self) {
        self.baseline = None;
        self.has_moved_in_vain |= matches!(self.visibility, Visibility::Hidden(_));
    }

    /// Applies a reading. `explain` learns whether a move has been in vain, and returns why packets are
    /// hidden, or `None` if no tc program is the cause.
    pub(super) fn update(
        &mut self,
        counts: PacketCounts,
        explain: impl FnOnce(bool) -> Option<String>,
    ) {
        let passed = i128::from(counts.interface) - i128::from(counts.neighbour);
        let Some((seen, most_passed)) = self.baseline.replace((counts.data, passed)) else {
            return;
        };
        if counts.data != seen {
            self.has_moved_in_vain = false;
            return self.end_doubt();
        }
        if passed <= most_passed {
            // Late statistics make `passed` fall and rise again with each burst of ARP.
            self.baseline = Some((seen, most_passed));
            self.idle_readings = self.idle_readings.saturating_add(1);
            if self.idle_readings >= MAX_IDLE_READINGS {
                self.end_doubt();
            }
            return;
        }
        self.idle_readings = 0;
        self.unseen_readings = self.unseen_readings.saturating_add(1);
        match explain(self.has_moved_in_vain) {
            None => self.end_doubt(),
            Some(_) if self.unseen_readings < MIN_READINGS => {
                self.visibility = Visibility::Doubtful
            }
            Some(reason) => self.visibility = Visibility::Hidden(reason),
        }
    }

    fn end_doubt(&mut self) {
        self.visibility = Visibility::Full;
        self.unseen_readings = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each reading has the new packets of the interface, and the new data and neighbour packets of the
    /// program. Returns the first letter of the visibility after each.
    fn states(readings: &[(u64, u64, u64)], reason: Option<&str>) -> String {
        let (mut tracker, mut counts) = (Tracker::default(), PacketCounts::default());
        tracker.update(counts, |_| None);
        let apply = |(interface, data, neighbour): &(u64, u64, u64)| {
            counts.interface += interface;
            counts.data += data;
            counts.neighbour += neighbour;
            tracker.update(counts, |_| reason.map(str::to_owned));
            format!("{:?}", tracker.visibility).remove(0)
        };
        readings.iter().map(apply).collect()
    }

    const SEEN: (u64, u64, u64) = (100, 1, 0);
    const UNSEEN: (u64, u64, u64) = (1, 0, 0);
    const IDLE: (u64, u64, u64) = (0, 0, 0);

    #[test]
    fn packets_are_hidden_from_the_third_reading_until_one_is_seen() {
        let readings = [SEEN, UNSEEN, IDLE, UNSEEN, UNSEEN, IDLE, UNSEEN, SEEN];
        assert_eq!(states(&readings, Some("vendor")), "FDDDHHHF");
    }

    #[test]
    fn nothing_is_hidden_once_no_packets_come() {
        let readings = [[UNSEEN; 3], [IDLE; 3]].concat();
        assert_eq!(states(&readings, Some("vendor")), "DDHHHF");
    }

    #[test]
    fn visible_arp_does_not_conceal_hidden_data() {
        assert_eq!(states(&[(3, 0, 2); 3], Some("vendor")), "DDH");
    }

    #[test]
    fn late_statistics_raise_no_alarm() {
        let data = [(0, 5, 0), (50, 0, 0), IDLE, IDLE, IDLE];
        assert_eq!(states(&data, Some("vendor")), "FDDDF");
        let arp = [(0, 0, 9), (9, 0, 0)].repeat(3);
        assert_eq!(states(&arp, Some("vendor")), "FFFFFF");
    }

    #[test]
    fn packets_are_not_hidden_if_no_program_runs_earlier() {
        assert_eq!(states(&[UNSEEN; 3], None), "FFF");
    }
}
