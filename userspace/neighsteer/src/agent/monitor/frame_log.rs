//! A bounded log of recent events for `neighsteer events`. It records each neighbour's first ARP
//! and NDP frames, frames that failed validation, redirects and repairs.

use std::{collections::VecDeque, sync::Arc};

use data_encoding::HEXLOWER;
use neighsteer_datapath::events::Event;
use neighsteer_ovn::{
    base::time::{Millis, Now},
    healing::Repair,
    steering::redirect,
};
use serde::{Deserialize, Serialize};

use crate::agent::static_str::{self, StaticStr};

/// Maximum number of stored events.
const MAX_EVENTS: usize = 2_000;

/// A frame reported by the eBPF program, the start or end of a redirect, or a repair, as
/// printed by `neighsteer events --output json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LoggedEvent {
    /// Sequence number, starting from 1 each time the agent starts.
    pub(crate) number: u64,
    /// The event's time, in ms since the epoch.
    pub(crate) at_ms: i64,
    /// The bridge.
    pub(crate) bridge: Arc<str>,
    /// The interface on which the frame was seen. Empty for redirect events.
    pub(crate) interface: Arc<str>,
    /// The frame's direction: `ingress` into the node, `egress` out of it.
    #[serde(deserialize_with = "static_str::string")]
    pub(crate) direction: StaticStr,
    /// The kind of frame, such as `arp-reply`; or `redirect-start`, `redirect-end` or `repair`.
    #[serde(deserialize_with = "static_str::string")]
    pub(crate) kind: StaticStr,
    /// The classifier's decision: what steering flows would do with the frame, whether or not they
    /// are installed.
    #[serde(deserialize_with = "static_str::string")]
    pub(crate) decision: StaticStr,
    /// The classifier's notes on the frame. Some mark it as invalid, so that `--validate drop`
    /// drops it.
    #[serde(deserialize_with = "static_str::list")]
    pub(crate) notes: Vec<StaticStr>,
    /// The frame's length on the wire, in bytes.
    pub(crate) length: u32,
    /// Number of events dropped on this CPU since its previous event, due to rate limiting or a
    /// full buffer.
    pub(crate) lost: u32,
    /// The first bytes of the frame in hex, starting at the destination MAC.
    pub(crate) frame: String,
    /// Set for redirect events, which do not carry a frame.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) redirect: Option<redirect::Event>,
    /// Set for stale MAC repairs, which do not carry a frame.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) repair: Option<Repair>,
}

impl LoggedEvent {
    /// Describes a frame of the eBPF program, without a number or a bridge.
    pub(crate) fn from_frame(event: &Event, interface: &Arc<str>, at_ms: i64) -> Self {
        Self {
            at_ms,
            interface: Arc::clone(interface),
            direction: event.direction.name(),
            kind: event.verdict.kind.name(),
            decision: event.verdict.decision.name(),
            notes: event.verdict.notes.names().collect(),
            length: event.length,
            lost: event.lost,
            frame: HEXLOWER.encode(&event.wire_bytes()),
            ..Self::default()
        }
    }
}

/// The last [`MAX_EVENTS`] entries of `neighsteer events`.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    entries: VecDeque<LoggedEvent>,
    last_number: u64,
}

impl EventLog {
    /// Stores the events reported by the eBPF program on `interface`.
    pub(super) fn record_frames(
        &mut self,
        bridge: &Arc<str>,
        interface: &Arc<str>,
        events: Vec<Event>,
        now: Now,
    ) {
        for event in events {
            let at_ms = now.wall_ms_of(Millis(event.at_ns / 1_000_000));
            self.push(LoggedEvent {
                bridge: Arc::clone(bridge),
                ..LoggedEvent::from_frame(&event, interface, at_ms)
            });
        }
    }

    /// Stores the start or end of a redirect.
    pub(super) fn record_redirect(&mut self, bridge: Arc<str>, event: redirect::Event, now: Now) {
        self.push(LoggedEvent {
            at_ms: now.wall_ms,
            bridge,
            kind: match event.end {
                None => "redirect-start",
                Some(_) => "redirect-end",
            },
            redirect: Some(event),
            ..LoggedEvent::default()
        });
    }

    /// Stores a repair.
    pub(super) fn record_repair(&mut self, bridge: Arc<str>, repair: Repair, now: Now) {
        self.push(LoggedEvent {
            at_ms: now.wall_ms,
            bridge,
            kind: "repair",
            repair: Some(repair),
            ..LoggedEvent::default()
        });
    }

    fn push(&mut self, mut event: LoggedEvent) {
        self.last_number += 1;
        if self.entries.len() >= MAX_EVENTS {
            self.entries.pop_front();
        }
        event.number = self.last_number;
        self.entries.push_back(event);
    }

    /// The events whose sequence number is above `number`.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = &LoggedEvent> {
        let first = self.entries.partition_point(|event| event.number <= number);
        self.entries.range(first..)
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_common::{
        abi::Direction,
        frame::OuterTag,
        verdict::{Decision, Kind, Notes, Verdict},
    };

    use super::*;

    #[test]
    fn keeps_latest_frames_with_vlan_tag_and_sequence_number() {
        let event = Event {
            at_ns: 1_000_000_000,
            direction: Direction::Egress,
            verdict: Verdict {
                kind: Kind::ArpReply,
                decision: Decision::SteerArp,
                notes: Notes::ODD_SENDER,
            },
            length: 46,
            lost: 0,
            outer_tag: Some(OuterTag {
                tpid: 0x8100,
                tci: 5,
            }),
            bytes: (0..14).collect(),
        };
        let now = Now {
            at: Millis(3_000),
            wall_ms: 10_000,
        };
        let mut events = EventLog::default();
        events.record_frames(
            &"br-ex".into(),
            &"eth1".into(),
            vec![event; MAX_EVENTS + 10],
            now,
        );
        let entries: Vec<_> = events.after(0).collect();
        assert_eq!(entries.len(), MAX_EVENTS);
        // The ten oldest events were evicted.
        assert_eq!(entries[0].number, 11);
        // The frame was seen 2 s before `now`.
        assert_eq!(entries[0].at_ms, 8_000);
        // The VLAN tag, 81000005, is inserted after the two MACs.
        assert_eq!(entries[0].frame, "000102030405060708090a0b810000050c0d");
        assert_eq!(entries[0].notes, ["odd-sender"]);
        let second_to_last = MAX_EVENTS as u64 + 9;
        assert_eq!(events.after(second_to_last).count(), 1);
        assert_eq!(events.after(9_999).count(), 0);
    }
}
