//! Makes the simulated hosts act alike on the node's wire and on the Linux host's.

use std::thread;
use std::time::Duration;

use anyhow::Result;

use super::Node;
use crate::twins::history::{Address, FrameKind, Host, Owner, Step};
use crate::twins::wire::Wire;

/// Interval between announcements in a dispute. Stays within OVN's meter with three UDNs.
const DISPUTE_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    pub(super) fn wires(&self) -> [&Wire; 2] {
        [&self.linux_host.wire, &self.wire]
    }

    pub(super) fn change_hosts(&self, step: &Step) {
        for wire in self.wires() {
            wire.state().hosts.apply(step);
        }
    }

    pub(super) fn send_frames(&self, frames: &[Vec<u8>]) -> Result<()> {
        self.wires().iter().try_for_each(|wire| wire.send(frames))
    }

    pub(super) fn send(&self, address: Address, host: Host, frame_kind: FrameKind) -> Result<()> {
        let state = self.wire.state();
        let owner = match frame_kind {
            FrameKind::Probe => Some(Owner::with_defaults(host)),
            _ => state.hosts.owner(address, host),
        };
        let owner = owner.map(|owner| state.hosts.seen_from_node(owner));
        let frames = owner.map(|owner| {
            state
                .address_plan
                .unsolicited_frames(address, owner, frame_kind)
        });
        drop(state);
        self.send_frames(&frames.unwrap_or_default())
    }

    /// Makes `other` and the owner announce the address alternately, ending with the owner.
    pub(super) fn dispute(&self, address: Address, other: Host, seconds: u8) -> Result<()> {
        let state = self.wire.state();
        let address_plan = state.address_plan;
        let owner = state.hosts.owners(address).first().copied();
        drop(state);
        let Some(owner) = owner else {
            return Ok(());
        };
        // At `DISPUTE_INTERVAL`, each host announces twice per second.
        let claimants = [Owner::with_defaults(other), owner].repeat(2 * usize::from(seconds));
        for (index, &claimant) in claimants.iter().enumerate() {
            thread::sleep(DISPUTE_INTERVAL);
            // OVN ignores an announcement that matches its current flows, even if an update to them
            // is pending.
            let is_last = index + 1 == claimants.len();
            if is_last {
                self.settle()?;
            }
            let claimant = self.wire.state().hosts.seen_from_node(claimant);
            self.send_frames(&address_plan.unsolicited_frames(
                address,
                claimant,
                FrameKind::Announcement,
            ))?;
        }
        Ok(())
    }
}
