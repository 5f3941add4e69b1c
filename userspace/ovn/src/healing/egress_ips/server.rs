//! Rules out that an address that the cluster has assigned to this node is also a server's.
//!
//! A reply to a request to all hosts does not prove that. It may come from the former node, from a
//! proxy, or from a switch on behalf of a MAC that is gone. The first is known by its MAC, and so is
//! a next hop's proxy. Any other MAC is a server's if it also replies to [`Frame::OwnerProbe`].
//!
//! An NDP proxy replies to that probe too, but without the Override flag (RFC 4861, 7.2.8). A host with
//! an anycast address clears the flag too, and so is taken for a proxy. An EVPN leaf that suppresses
//! ARP or NDP usually forwards the probe, so a dead MAC does not reply.
//!
//! [`Frame::OwnerProbe`]: crate::healing::Frame::OwnerProbe

use std::mem;

use neighsteer_common::ids::Mac;

use super::{Context, Entry, MAX_PEERS, attempt::State};
use crate::{
    healing::Node,
    model::constants::BINDING_AGE_MS,
    neighbours::{Probe, Rank, Trigger},
};

/// How long a server has to reply to the requests to all hosts.
const REPLY_TIMEOUT_MS: u64 = 400;
/// The pause before the probes. Linux delays a proxy's reply to a request to all hosts by up to 0.8 s.
const PROXY_DELAY_MS: u64 = 500;
/// How many of three probes a server replies to. A single reply may be a proxy's to another request,
/// such as an announcement of ovn-controller.
const MIN_REPLIES: u8 = 2;

impl Entry {
    /// Asks all hosts for the address, twice if another host has ever used it.
    pub(super) fn start_search(&self, context: &mut Context<'_, impl Node>) -> State {
        let (node, now) = (context.node, context.now);
        let target = (self.ip, Mac::BROADCAST);
        let frames = 1 + u8::from(node.other_claim(self.ip, node.group().bridge_mac).is_some());
        context.prober.stop(target);
        context.prober.start(Probe {
            rank: Rank::Started(self.silence.since),
            frames,
            retransmit_ms: REPLY_TIMEOUT_MS / u64::from(frames),
            ..Probe::new(target, Trigger::Conflict, self.round_class(1), now)
        });
        State::Probe
    }

    /// Records a frame from another host, and ends the attempt if that host is a server.
    pub(super) fn note_replier(&mut self, mac: Mac) {
        if let State::Confirm {
            mac: probed,
            awaits_reply,
            replies,
        } = &mut self.state
            && *probed == mac
        {
            *replies += u8::from(mem::take(awaits_reply));
            if *replies >= MIN_REPLIES {
                self.state = State::Stale;
                self.silence.other_mac = Some(mac);
            }
        } else if self.is_sending() && self.repliers.len() < MAX_PEERS {
            self.repliers.insert(mac);
        }
    }

    /// Keeps a proxy's reply to the last probe from counting. A steering agent also gets that reply
    /// as a packet-in without its flags, which may have been counted already or may still come.
    pub(super) fn discount_replies(&mut self, mac: Mac) {
        if matches!(self.state, State::Confirm { mac: probed, .. } if probed == mac) {
            self.state = State::Confirm {
                mac,
                awaits_reply: false,
                replies: 0,
            };
        }
    }

    /// Probes the next MAC that may be a server's, or ends the search if none is left.
    pub(super) fn continue_search(&mut self, context: &mut Context<'_, impl Node>) -> State {
        let (node, now) = (context.node, context.now);
        // A host on a local bridge port gets neither our requests nor our probes.
        let local = node
            .other_claim(self.ip, node.group().bridge_mac)
            .filter(|claim| claim.is_local && now.since(claim.at) < BINDING_AGE_MS);
        if let Some(claim) = local {
            self.silence.other_mac = Some(claim.mac);
            return State::Stale;
        }

        let mac = loop {
            let Some(mac) = self.repliers.pop_first() else {
                // A server may only be briefly offline, so it must miss two attempts.
                return match self.silence.other_mac.take() {
                    Some(_) => State::Stale,
                    None => State::Ready {
                        since: now,
                        rounds_sent: 0,
                    },
                };
            };
            if !node.is_node_mac(mac) && !self.is_next_hop_mac(mac, node) {
                break mac;
            }
        };
        // The neighbour table's probe of this MAC may have too few frames left.
        context.prober.stop((self.ip, mac));
        context.prober.start(Probe {
            not_before: now.after(PROXY_DELAY_MS),
            frames: MIN_REPLIES + 1,
            retransmit_ms: REPLY_TIMEOUT_MS / 2,
            ..Probe::new((self.ip, mac), Trigger::Conflict, self.round_class(1), now)
        });
        State::Confirm {
            mac,
            awaits_reply: false,
            replies: 0,
        }
    }

    fn is_next_hop_mac(&self, mac: Mac, node: &impl Node) -> bool {
        let (destination, path_mac) = self.path;
        let has_mac = |hop| node.row_macs(hop).into_values().any(|row| row == mac);
        (destination.is_unspecified() && path_mac == mac)
            || node.next_hops().into_iter().any(has_mac)
    }
}
