//! Leaves an address's rows alone if they disagree when steering starts or resumes.
//!
//! Without steering, any router can miss an announcement, so the source's MAC may be the old one.
//! Such an address is *undecided*: the mirror writes none of its rows, and followers without a row
//! resolve it themselves. That ends when the neighbour table decides a MAC, when OVN writes another
//! MAC into the source's row, or when the rows agree again.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::Mirror;
use crate::mirroring::mirror::{
    queue::Cause,
    row_key::{Key, Slot},
};

impl Mirror {
    /// Returns the addresses whose rows the mirror leaves alone until a MAC is decided.
    pub fn undecided_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.undecided.iter().copied()
    }

    pub fn is_undecided(&self, ip: IpAddr) -> bool {
        self.undecided.contains(&ip)
    }

    /// Sets whether steering is suspended, so that each router learns on its own.
    pub fn set_suspended(&mut self, is_suspended: bool) {
        if self.is_suspended != is_suspended {
            self.is_suspended = is_suspended;
            self.find_undecided();
        }
    }

    /// Makes every address undecided whose rows disagree, unless the neighbour table has its MAC.
    pub(super) fn find_undecided(&mut self) {
        let lacks_decision = |ip: IpAddr| self.is_undecided(ip) || self.decision(ip).is_none();
        let found: Vec<IpAddr> = self
            .table
            .ips()
            .filter(|ip| lacks_decision(*ip) && self.rows_disagree(*ip))
            .collect();
        self.undecided.extend(found);
        self.release_agreeing_addresses();
    }

    /// Ends the wait of the addresses whose rows no longer disagree.
    pub(super) fn release_agreeing_addresses(&mut self) {
        let agreeing: Vec<IpAddr> = self
            .undecided_addresses()
            .filter(|ip| !self.rows_disagree(*ip))
            .collect();
        for ip in agreeing {
            self.end_undecided(ip);
        }
    }

    /// Updates whether `ip` is undecided after one of its rows has changed. `has_source_learnt` is
    /// set if OVN has given the source another MAC, which takes a frame.
    pub(super) fn update_undecided(&mut self, ip: IpAddr, has_source_learnt: bool) {
        let may_change = self.synced && (self.is_suspended || self.is_undecided(ip));
        if !may_change {
            return;
        }
        let has_decision = self.decision(ip).is_some();
        if !self.rows_disagree(ip) || (has_source_learnt && !self.is_suspended && !has_decision) {
            self.end_undecided(ip);
        } else if !has_decision {
            self.undecided.insert(ip);
        }
    }

    /// Mirrors `ip` again, if it was undecided.
    pub(super) fn end_undecided(&mut self, ip: IpAddr) {
        if self.undecided.remove(&ip) {
            self.queue.push(ip, Cause::Repair, Slot::FIRST);
        }
    }

    /// Whether the group's routers have several MACs for `ip` that could be mirrored.
    fn rows_disagree(&self, ip: IpAddr) -> bool {
        let mut macs = self
            .table
            .rows_for(ip)
            .filter_map(|(slot, _)| self.mac_of_member(Key { ip, slot }));
        let is_mirrored = |mac: &Mac| self.group.members.exclusion_reason(ip, *mac).is_none();
        macs.find(is_mirrored)
            .is_some_and(|first| macs.any(|mac| mac != first && is_mirrored(&mac)))
    }

    /// The MAC that a router of the group uses. A former router's row does not count.
    fn mac_of_member(&self, key: Key) -> Option<Mac> {
        let member = if self.group.source == Some(key.slot) {
            self.group.members.source.as_ref()
        } else {
            self.group.followers.get(&key.slot)
        };
        let (_, mac) = self.table.binding(key, Some(member?.datapath))?;
        Some(mac)
    }
}
