//! Sends the simulated node's packets and frames, and schedules the hosts' answers.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::{hosts::Stream, world::World};
use crate::{
    healing::Frame,
    neighbours::{Event, Path},
};

impl World {
    pub(super) fn send_packet(&mut self, stream: Stream, mac: Mac) {
        let mut hosts = self.hosts[&stream.neighbour].iter();
        let host_answers =
            !self.is_uplink_down && hosts.any(|host| host.mac == mac && host.answers_packets);
        let is_misdirected = |egress_ip: IpAddr| self.misdirected.contains(&egress_ip);
        let is_answered =
            host_answers && !stream.is_peer_silent && !stream.egress_ip.is_some_and(is_misdirected);
        if let Some(egress_ip) = stream.egress_ip {
            self.node
                .note_peer(egress_ip, stream.peer, is_answered, self.now);
        }
        let path = (stream.destination, mac);
        let is_first = self.node.is_first_packet(path, self.now);
        if self.record_packet(path, is_answered) || is_first {
            self.healer.on_unanswered_path(path, &self.node, self.now);
        }
        // Packets from an EgressIP are also tracked under that address and the bridge's MAC.
        if let Some(egress_ip) = stream.egress_ip
            && self.record_packet((egress_ip, self.node.group.bridge_mac), is_answered)
        {
            self.healer
                .on_unanswered_source(egress_ip, path, &self.node, self.now);
        }
    }

    pub(super) fn record_unanswered_packet(&mut self, path: Path) -> bool {
        self.node.note_sent(path, self.now)
    }

    /// Records an outgoing packet. Returns whether the eBPF program would report it as unanswered.
    fn record_packet(&mut self, path: Path, is_answered: bool) -> bool {
        let is_reported = self.node.note_sent(path, self.now);
        if is_answered {
            self.node.note_received(path, self.now);
        }
        is_reported
    }

    pub(super) fn send_frame(&mut self, frame: Frame) {
        let ip = match frame {
            Frame::ReplyToRouter(ip, mac, port) | Frame::SolicitationToRouter(ip, mac, port) => {
                self.learn(port, ip, mac);
                return;
            }
            Frame::ReplyToHost(ip, mac) => {
                self.node.deliver_to_host(ip, Event::Claim(mac), self.now);
                return;
            }
            Frame::Probe(ip, _)
            | Frame::Request(ip)
            | Frame::OwnerRequest(ip)
            | Frame::OwnerProbe(ip, _)
            | Frame::GratuitousReply(ip)
            | Frame::ProbeFrom(ip, _)
            | Frame::Announcement(ip) => ip,
        };
        self.node.note_frame(ip, self.now);
        self.sent_frames.push((self.now, frame));
        if self.is_uplink_down || self.losses.pop() == Some(true) {
            return;
        }
        if let Frame::Announcement(_) | Frame::GratuitousReply(_) | Frame::ProbeFrom(..) = frame {
            if (self.gateway_learns_from)(&frame) {
                self.misdirected.remove(&ip);
            }
            return;
        }
        match frame {
            Frame::Probe(_, mac) | Frame::OwnerProbe(_, mac) => self.request(ip, mac),
            _ => {
                if let [mac] = self.repliers_to_all(ip)[..] {
                    self.only_replier = Some(mac);
                }
                self.request(ip, Mac::BROADCAST);
            }
        }
    }

    fn repliers_to_all(&self, ip: IpAddr) -> Vec<Mac> {
        let hosts = self.hosts.get(&ip).into_iter().flatten();
        let repliers = hosts.filter(|host| host.replies_to(Mac::BROADCAST));
        repliers.map(|host| host.mac).collect()
    }

    /// Sends a request of OVN or the host to all hosts, after which OVN keeps the MAC that replies last.
    pub(super) fn request_as_node(&mut self, ip: IpAddr) {
        self.repliers_to_node = self.repliers_to_all(ip);
        self.request(ip, Mac::BROADCAST);
    }

    /// Sends an ARP request or NS for `ip` to `mac`, which may be the broadcast MAC.
    pub(super) fn request(&mut self, ip: IpAddr, mac: Mac) {
        for host in self.hosts.get(&ip).into_iter().flatten() {
            if host.replies_to(mac) {
                self.replies
                    .push((self.now.after(host.delay_ms), ip, host.mac));
            }
        }
    }
}
