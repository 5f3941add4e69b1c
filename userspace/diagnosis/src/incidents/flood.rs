//! Detects `flood`, an excessive rate of incoming ARP and NDP, and attributes it to either external
//! hosts or this node's own requests.

use super::{Cause, Diagnosis, Figures, Finding, Inspection, Scope};
use crate::evidence::FrameRate;

/// The `flood` threshold, in ARP and NDP frames per second. Busy networks see a few hundred.
const FLOOD_RATE: u64 = 1_000;

impl Inspection<'_> {
    pub(super) fn check_flood(&self) -> Option<Finding> {
        let table = self.neighbour_table();
        let FrameRate {
            frames,
            busiest_sender,
        } = table.frame_rate();
        let effect = "ovs-vswitchd and ovn-controller are busy with them: first packets \
            of all networks are delayed"
            .to_owned();
        let figures = |count| Figures {
            seconds: Some(1),
            limit: Some(FLOOD_RATE),
            ..Figures::new(count, "frames")
        };

        // The total and the solicited replies are not read at the same instant, so their difference
        // is imprecise. Ignore it if it is below the rate of solicited replies.
        let unsolicited_rate = frames.saturating_sub(table.solicited_rate());
        if unsolicited_rate >= FLOOD_RATE.max(table.solicited_rate()) {
            // Name the busiest sender only if it accounts for at least half of the frames.
            let sender = busiest_sender.filter(|(_, rate)| rate * 2 >= frames);
            let diagnosis = Diagnosis {
                what: match sender {
                    Some((mac, rate)) => format!("{mac} sends {rate} ARP and NDP frames a second"),
                    None => format!(
                        "many hosts, or one that forges addresses, send {frames} ARP and NDP \
                         frames a second"
                    ),
                },
                effect,
                advice:
                    "find each sender's switch port, and limit the rate of ARP and NDP frames there"
                        .to_owned(),
                ..self.new_diagnosis(Cause::Flood, Scope::Uplink)
            };
            return Some(diagnosis.with_figures(Figures {
                macs: sender.map(|(mac, _)| mac).into_iter().collect(),
                ..figures(frames)
            }));
        }

        // Require a sustained rate. A round of OVN probes causes a burst that only lasts a reading
        // or two.
        let replies = table.solicited_rate();
        if table.sustained_solicited_rate() < FLOOD_RATE {
            return None;
        }
        let diagnosis = Diagnosis {
            what: format!("this node's own requests cause {replies} ARP and NDP replies a second"),
            effect,
            advice: "the hosts are only replying: `neighsteer top` shows which addresses this \
                node requests most"
                .to_owned(),
            ..self.new_diagnosis(Cause::Flood, Scope::ThisNode)
        };
        Some(diagnosis.with_figures(figures(replies)))
    }
}
