//! Chooses who writes the row of a follower that waits for an ARP reply: OVN or the mirror.
//!
//! A new neighbour's reply uses OVN's meter once for the source, and again for each follower that
//! it is relayed to. Relaying is faster, but in a burst it takes the tokens that the source needs
//! for the next replies. So a reply is relayed only if the meter has refilled since the earlier
//! ones. Otherwise it is *withheld*, and the mirror copies the source's row. NDP has no meter.
//!
//! Each choice is remembered, because two inserts of one row fail ovn-controller's transaction.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::OfPort;

use super::Frame;
use crate::{base::time::Millis, model::constants::METER_RATE};

/// How long OVN's meter takes to refill from empty.
const REFILL_MS: u64 = 1_000;
/// How long OVN's meter takes to regain one token.
pub(super) const TOKEN_MS: u64 = REFILL_MS / METER_RATE as u64;
/// How long the chosen writer has to insert the row.
pub(super) const CHOICE_MS: u64 = 3_000;
/// The maximum number of addresses with a choice. Replies for further addresses are relayed.
const MAX_ADDRESSES: usize = 1_024;

#[derive(Debug)]
enum Writer {
    Ovn,
    /// Holds the withheld reply, in case the mirror declines.
    Mirror(Frame),
}

#[derive(Debug)]
struct Choice {
    writer: Writer,
    until: Millis,
}

/// The recent choices of a bridge, and an estimate of what its followers take from OVN's meter.
#[derive(Debug, Default)]
pub(super) struct RowWriters {
    choices: BTreeMap<IpAddr, BTreeMap<OfPort, Choice>>,
    meter_full_at: Millis,
    /// Until when the mirror may be copying each new neighbour to all followers.
    copying_until: BTreeMap<IpAddr, Millis>,
}

impl RowWriters {
    /// Returns those of the waiting `ports` that get `reply`. In a burst, `ask_mirror` is called
    /// before the reply is withheld from a port, and returns whether the mirror can be asked.
    pub(super) fn choose(
        &mut self,
        ip: IpAddr,
        reply: &Frame,
        mut ports: Vec<OfPort>,
        now: Millis,
        mut ask_mirror: impl FnMut(OfPort) -> bool,
    ) -> Vec<OfPort> {
        let mut new_ports = ports.clone();
        new_ports.retain(|port| self.writer(ip, *port, now).is_none());
        if ip.is_ipv4() && self.can_remember(ip) && !new_ports.is_empty() {
            let is_burst = now < self.meter_full_at;
            // The source learns from this reply.
            self.take_token(now);
            for port in new_ports {
                if is_burst && ask_mirror(port) {
                    self.remember(ip, port, Writer::Mirror(Arc::clone(reply)), now);
                }
            }
        }
        ports.retain(|port| self.try_relay(ip, *port, now));
        ports
    }

    pub(super) fn on_copying(&mut self, ip: IpAddr, now: Millis) {
        if self.copying_until.len() < MAX_ADDRESSES {
            self.copying_until.insert(ip, now.after(CHOICE_MS));
        }
    }

    /// Withholds a cached `reply` from `port` if the mirror may be inserting that row, and
    /// `ask_mirror` succeeds. Returns whether it does.
    pub(super) fn try_withhold_while_copying(
        &mut self,
        ip: IpAddr,
        port: OfPort,
        reply: &Frame,
        now: Millis,
        ask_mirror: impl FnOnce() -> bool,
    ) -> bool {
        let is_copying = self
            .copying_until
            .get(&ip)
            .is_some_and(|until| now < *until);
        let is_withheld = is_copying
            && self.can_remember(ip)
            && self.writer(ip, port, now).is_none()
            && ask_mirror();
        if is_withheld {
            self.remember(ip, port, Writer::Mirror(Arc::clone(reply)), now);
        }
        is_withheld
    }

    /// Records that `port` gets a reply. Returns `false` instead if the mirror writes that row.
    pub(super) fn try_relay(&mut self, ip: IpAddr, port: OfPort, now: Millis) -> bool {
        match self.writer(ip, port, now) {
            Some(Writer::Mirror(_)) => return false,
            None if ip.is_ipv4() => self.take_token(now),
            Some(Writer::Ovn) | None => {}
        }
        self.leave_to_ovn(ip, port, now);
        true
    }

    /// Keeps the mirror from being asked for this row.
    pub(super) fn leave_to_ovn(&mut self, ip: IpAddr, port: OfPort, now: Millis) {
        self.remember(ip, port, Writer::Ovn, now);
    }

    /// Leaves a row that the mirror has declined to OVN, and returns the withheld reply.
    pub(super) fn release(&mut self, ip: IpAddr, port: OfPort, now: Millis) -> Option<Frame> {
        let Writer::Mirror(reply) = &self.choices.get(&ip)?.get(&port)?.writer else {
            return None;
        };
        let reply = Arc::clone(reply);
        if ip.is_ipv4() {
            self.take_token(now);
        }
        self.leave_to_ovn(ip, port, now);
        Some(reply)
    }

    /// Lets followers resolve `ip` again at once, because the deleted row may be the mirror's copy.
    pub(super) fn on_row_deleted(&mut self, ip: IpAddr, now: Millis) {
        let by_port = self.choices.get_mut(&ip);
        for choice in by_port.into_iter().flat_map(BTreeMap::values_mut) {
            if matches!(choice.writer, Writer::Mirror(_)) {
                choice.until = now;
            }
        }
    }

    pub(super) fn purge(&mut self, now: Millis) {
        self.copying_until.retain(|_, until| now < *until);
        self.choices.retain(|_, by_port| {
            by_port.retain(|_, choice| now < choice.until);
            !by_port.is_empty()
        });
    }

    fn writer(&self, ip: IpAddr, port: OfPort, now: Millis) -> Option<&Writer> {
        let choice = self.choices.get(&ip)?.get(&port)?;
        (now < choice.until).then_some(&choice.writer)
    }

    fn can_remember(&self, ip: IpAddr) -> bool {
        (ip.is_ipv4() || self.copying_until.contains_key(&ip))
            && (self.choices.len() < MAX_ADDRESSES || self.choices.contains_key(&ip))
    }

    fn remember(&mut self, ip: IpAddr, port: OfPort, writer: Writer, now: Millis) {
        if self.can_remember(ip) {
            let until = now.after(CHOICE_MS);
            let by_port = self.choices.entry(ip).or_default();
            by_port.insert(port, Choice { writer, until });
        }
    }

    fn take_token(&mut self, now: Millis) {
        let full_at = self.meter_full_at.max(now).after(TOKEN_MS);
        self.meter_full_at = full_at.min(now.after(REFILL_MS));
    }
}
