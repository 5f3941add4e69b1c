//! Tests redirects on a recorded topology by simulating flow lookups and checking each packet's
//! final destination MAC.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, LazyLock},
};

use neighsteer_common::ids::Mac;
use neighsteer_openflow::{
    ids::Port,
    matching::Protocol,
    rewrite_flow::{Rewrite, RewriteFlow},
};

use super::{lifecycle::*, *};
use crate::{
    base::time::Millis,
    fixtures::Recorded,
    model::{
        frames::{Message, NeighbourMessage},
        gateway::{Gateway, announcement::Announcement, known_macs::Bindings},
        prefix::Prefix,
        routes::Routing,
        topology::{BridgeGroup, OnLink},
    },
};

impl Redirects {
    /// Follows the `announcements` that OVN accepts.
    pub(crate) fn update(
        &mut self,
        group: &BridgeGroup,
        routing: &Routing,
        announcements: &[Announcement],
        lookup_rows: impl Fn(IpAddr) -> Bindings,
        now: Millis,
    ) -> Vec<Event> {
        let mut locations = Vec::new();
        if !announcements.is_empty() {
            let gateway = Gateway::for_group(group);
            let accepted = announcements
                .iter()
                .filter(|frame| frame.is_accepted(group, &gateway));
            locations.extend(accepted.map(Announcement::sender));
        }
        self.follow(group, routing, &locations, lookup_rows, now)
    }
}

pub(super) const GATEWAY: &str = "172.18.0.1";
pub(super) const SECOND_GATEWAY: &str = "172.18.0.2";
pub(super) const HOST: &str = "172.18.0.9";
pub(super) const OTHER_HOST: &str = "172.18.0.10";
pub(super) const REMOTE: &str = "198.51.100.7";
const GATEWAY6: &str = "fe80::1";
pub(super) const HOST6: &str = "fd00:172:18::9";
/// A next hop outside the port's networks.
const FAR_GATEWAY: &str = "10.0.0.1";
const MASQUERADE_NEXT_HOP: &str = "169.254.0.4";
const MAC_A: Mac = mac(1);
const MAC_B: Mac = mac(2);
const MAC_C: Mac = mac(3);

pub(super) static GROUP: LazyLock<BridgeGroup> = LazyLock::new(|| {
    let networks = ["172.18.0.3/16", "fd00:172:18::3/64"].map(|text| text.parse().unwrap());
    let hops = [
        GATEWAY,
        SECOND_GATEWAY,
        GATEWAY6,
        FAR_GATEWAY,
        MASQUERADE_NEXT_HOP,
    ]
    .map(ip);
    let on_link = OnLink::new(networks, hops).with_masquerade(["169.254.0.0/17".parse().unwrap()]);
    BridgeGroup {
        on_link: Arc::new(on_link),
        ..Recorded::VLAN.topology().groups.remove(0)
    }
});

pub(super) const fn mac(last: u8) -> Mac {
    Mac([2, 0xaa, 0, 0, 0, last])
}

pub(super) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn reply_frame(address: &str, mac: Mac) -> Vec<u8> {
    NeighbourMessage::answer(&GROUP, ip(address), mac)
        .to_frame()
        .unwrap()
}

/// A simulated node with one source and one follower. Entries in `rows` are `[source, follower]`.
#[derive(Default)]
pub(super) struct Node {
    pub(super) rows: BTreeMap<IpAddr, [Option<Mac>; 2]>,
    static_bindings: BTreeSet<IpAddr>,
    pub(super) redirects: Redirects,
    pub(super) routing: Routing,
    now: Millis,
    end_reasons: Vec<End>,
}

impl Node {
    /// Creates a node on which both routers have a row for each of these neighbours.
    pub(super) fn with_rows(rows: &[(&str, Mac)]) -> Self {
        Self {
            rows: rows
                .iter()
                .map(|(address, mac)| (ip(address), [Some(*mac); 2]))
                .collect(),
            // Every node has a static binding for the masquerade next hop.
            static_bindings: [ip(MASQUERADE_NEXT_HOP)].into(),
            ..Self::default()
        }
    }

    fn update(&mut self, announcements: &[Announcement]) {
        let lookup_rows = |ip| {
            let rows = self.rows.get(&ip).copied().unwrap_or_default();
            let [source, _follower] = rows;
            Bindings {
                source,
                macs: rows.into_iter().flatten().collect(),
                is_static: self.static_bindings.contains(&ip),
            }
        };
        let events =
            self.redirects
                .update(&GROUP, &self.routing, announcements, lookup_rows, self.now);
        self.end_reasons
            .extend(events.iter().filter_map(|event| event.end));
    }

    fn receive(&mut self, frame: &[u8]) {
        self.update(Announcement::parse(frame).as_slice());
    }

    pub(super) fn announce(&mut self, address: &str, mac: Mac) {
        self.receive(&reply_frame(address, mac));
    }

    pub(super) fn set_rows(&mut self, address: &str, rows: [Option<Mac>; 2]) {
        self.rows.insert(ip(address), rows);
        self.update(&[]);
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.now = self.now.after(ms);
        self.update(&[]);
    }

    /// Simulates a flow counter reading that shows traffic to the MACs `in_use`.
    fn read_counters(&mut self, in_use: &[Mac]) {
        self.redirects
            .on_counter_reading(&in_use.iter().copied().collect());
        self.wait(RENEW_MS);
    }

    /// Simulates a flow counter reading that shows no traffic.
    pub(super) fn read_idle_counters(&mut self) {
        self.read_counters(&[]);
    }

    pub(super) fn flows(&self) -> BTreeSet<RewriteFlow> {
        flows(&GROUP, &self.redirects.active())
    }

    /// Runs a router's packet through the redirect flows and returns its final destination MAC.
    pub(super) fn send(&self, to: &str, mac: Mac) -> Mac {
        self.send_from(GROUP.source.ofport.into(), to, mac)
    }

    fn send_from(&self, port: Port, to: &str, mut mac: Mac) -> Mac {
        let flows = self.flows();
        let to = ip(to);
        let protocol = if to.is_ipv4() {
            Protocol::Ip
        } else {
            Protocol::Ipv6
        };

        // Returns the action of the highest-priority matching flow in a table.
        let lookup = |table, mac| {
            let matching = flows.iter().filter(|flow| {
                let matches = &flow.matches;
                let contains_destination =
                    |(address, length)| Prefix { address, length }.contains(to);
                flow.table == table
                    && matches.in_port.is_none_or(|wanted| wanted == port)
                    && matches.dl_dst.is_none_or(|wanted| wanted == mac)
                    && matches.protocol.is_none_or(|wanted| wanted == protocol)
                    && flow.destination.is_none_or(contains_destination)
            });
            let highest = matching.clone().map(|flow| flow.priority).max()?;
            let actions: BTreeSet<_> = matching
                .filter(|flow| flow.priority == highest)
                .map(|flow| flow.action)
                .collect();
            assert_eq!(actions.len(), 1, "the switch may choose any of {actions:?}");
            actions.first().copied()
        };

        match lookup(0, mac) {
            // No flow matches, or one resubmits to table 0 without visiting the rewrite table.
            None | Some(Rewrite::Once(0)) => {}
            Some(Rewrite::Once(TABLE)) => match lookup(TABLE, mac) {
                Some(Rewrite::Destination(new)) => mac = new,
                Some(Rewrite::Keep) | None => {}
                Some(Rewrite::Once(_)) => panic!("a resubmit from table {TABLE} may loop"),
            },
            Some(other) => {
                panic!(
                    "{other:?} in table 0 stops the packet before it reaches ovnkube-node's flows"
                )
            }
        }
        mac
    }
}

#[test]
fn only_moved_address_is_redirected() {
    let mut node = Node::with_rows(&[
        (HOST, MAC_A),
        (OTHER_HOST, MAC_A),
        (GATEWAY, MAC_A),
        (HOST6, MAC_A),
    ]);
    node.announce(HOST, MAC_B);
    assert_eq!(node.send(HOST, MAC_A), MAC_B);
    for unaffected in [OTHER_HOST, GATEWAY, REMOTE, HOST6] {
        assert_eq!(node.send(unaffected, MAC_A), MAC_A, "{unaffected}");
    }
    assert_eq!(node.send(HOST, MAC_C), MAC_C);
    for port in [Port::Local, GROUP.uplink.ofport.into()] {
        assert_eq!(node.send_from(port, HOST, MAC_A), MAC_A, "{port}");
    }
}

#[test]
fn next_hop_redirect_covers_off_link_traffic_in_same_family() {
    let mut node = Node::with_rows(&[
        (GATEWAY, MAC_A),
        (GATEWAY6, MAC_A),
        (HOST, MAC_A),
        (SECOND_GATEWAY, MAC_C),
    ]);
    node.announce(GATEWAY, MAC_B);
    assert_eq!([GATEWAY, REMOTE].map(|to| node.send(to, MAC_A)), [MAC_B; 2]);
    for unaffected in [HOST, "169.254.0.2", FAR_GATEWAY, "2001:db8::7"] {
        assert_eq!(node.send(unaffected, MAC_A), MAC_A, "{unaffected}");
    }
    node.announce(GATEWAY6, MAC_B);
    assert_eq!(
        [GATEWAY6, "2001:db8::7"].map(|to| node.send(to, MAC_A)),
        [MAC_B; 2]
    );
    assert_eq!(
        [HOST6, "fe80::2"].map(|to| node.send(to, MAC_A)),
        [MAC_A; 2]
    );
}

#[test]
fn rewritten_macs_agree_with_flows() {
    let mut node = Node::with_rows(&[(GATEWAY, MAC_A)]);
    node.announce(GATEWAY, MAC_B);
    let [redirect] = node.redirects.active().try_into().unwrap();
    for address in [GATEWAY, REMOTE, HOST, FAR_GATEWAY, "2001:db8::7"] {
        let is_rewritten = redirect
            .rewritten_macs(&GROUP, ip(address))
            .contains(&MAC_A);
        let reaches_new_mac = node.send(address, MAC_A) == MAC_B;
        assert_eq!(is_rewritten, reaches_new_mac, "{address}");
    }
}

#[test]
fn routed_traffic_is_not_redirected_if_old_mac_is_ambiguous() {
    let mut node = Node::with_rows(&[(GATEWAY, MAC_A), (SECOND_GATEWAY, MAC_A)]);
    node.announce(GATEWAY, MAC_B);
    assert_eq!(node.send(GATEWAY, MAC_A), MAC_B);
    assert_eq!(node.send(REMOTE, MAC_A), MAC_A);
    node.announce(SECOND_GATEWAY, MAC_B);
    assert_eq!(
        node.send(REMOTE, MAC_A),
        MAC_B,
        "both next hops moved to the same MAC"
    );
    node.announce(SECOND_GATEWAY, MAC_C);
    assert_eq!(node.send(REMOTE, MAC_A), MAC_A);

    let mut node = Node::with_rows(&[(GATEWAY, MAC_A)]);
    node.announce(GATEWAY, MAC_B);
    node.announce(SECOND_GATEWAY, MAC_A);
    assert_eq!(
        node.send(REMOTE, MAC_A),
        MAC_A,
        "the second gateway just claimed the old MAC"
    );

    let mut node = Node::with_rows(&[(GATEWAY, MAC_A)]);
    node.static_bindings.insert(ip(SECOND_GATEWAY));
    node.announce(GATEWAY, MAC_B);
    assert_eq!(
        node.send(REMOTE, MAC_A),
        MAC_A,
        "the second gateway's static MAC is unknown"
    );
}

#[test]
fn redirects_handle_mac_swaps_and_repeated_moves() {
    let mut node = Node::with_rows(&[(HOST, MAC_A), (OTHER_HOST, MAC_B)]);
    node.announce(HOST, MAC_B);
    node.announce(OTHER_HOST, MAC_A);
    assert_eq!([MAC_A, MAC_B].map(|old| node.send(HOST, old)), [MAC_B; 2]);
    assert_eq!(
        [MAC_A, MAC_B].map(|old| node.send(OTHER_HOST, old)),
        [MAC_A; 2]
    );
    for next in [MAC_C, MAC_A] {
        node.announce(HOST, next);
        node.set_rows(HOST, [Some(MAC_B), Some(MAC_A)]);
        assert_eq!(
            [MAC_A, MAC_B, next].map(|old| node.send(HOST, old)),
            [next; 3]
        );
    }
    assert_eq!(node.end_reasons, []);
}

#[test]
fn redirect_is_removed_once_rows_converge_and_flows_are_idle() {
    let mut node = Node::with_rows(&[(HOST, MAC_A)]);
    node.announce(HOST, MAC_B);
    node.set_rows(HOST, [Some(MAC_B), Some(MAC_A)]);
    for _ in 0..20 {
        node.read_idle_counters();
    }
    node.set_rows(HOST, [Some(MAC_B); 2]);

    // ovn-controller has not applied the rows yet, so packets still use the old MAC.
    for _ in 0..20 {
        node.read_counters(&[MAC_A]);
    }

    // The redirect ends at the third reading without traffic to the old MAC.
    for _ in 0..2 {
        node.read_counters(&[MAC_C]);
    }
    assert_eq!(node.send(HOST, MAC_A), MAC_B);
    node.read_idle_counters();
    assert_eq!(node.flows().len(), 0);
    assert_eq!(node.end_reasons, [End::Followed]);
    assert_eq!(node.redirects.next_deadline(), None);
}

#[test]
fn unconfirmed_redirect_expires_sooner_than_confirmed() {
    // A redirect is confirmed once the source's row has the new MAC.
    for (source_mac, lifetime_ms) in [(MAC_A, UNCONFIRMED_MS), (MAC_B, MAX_LIFE_MS)] {
        let mut node = Node::with_rows(&[(HOST, MAC_A)]);
        node.announce(HOST, MAC_B);
        node.set_rows(HOST, [Some(source_mac), Some(MAC_A)]);
        assert_eq!(node.redirects.next_deadline(), Some(Millis(lifetime_ms)));
        node.wait(lifetime_ms - 1);
        assert_eq!(node.send(HOST, MAC_A), MAC_B);
        node.wait(1);
        assert_eq!(node.end_reasons, [End::Timeout]);
    }
}

#[test]
fn unexpected_mac_in_rows_supersedes_redirect() {
    for rows in [
        [Some(MAC_A); 2],
        [Some(MAC_C), Some(MAC_A)],
        [None, Some(MAC_C)],
    ] {
        let mut node = Node::with_rows(&[(HOST, MAC_A)]);
        node.announce(HOST, MAC_B);
        node.set_rows(HOST, [Some(MAC_B), Some(MAC_A)]);
        node.set_rows(HOST, rows);
        assert_eq!(node.end_reasons, [End::Superseded], "{rows:?}");
    }
}

#[test]
fn flapping_address_is_not_redirected_until_stable() {
    let mut node = Node::with_rows(&[(HOST, MAC_A)]);
    // Only the first three moves within a minute are redirected.
    for round in 0..1_000 {
        let mac = if round % 2 == 0 { MAC_B } else { MAC_A };
        node.announce(HOST, mac);
        node.set_rows(HOST, [Some(mac); 2]);
        let is_flapping = round >= 3;
        assert_eq!(node.flows().is_empty(), is_flapping, "{round}");
        node.wait(250);
    }
    assert_eq!(node.end_reasons, [End::Flapping]);
    let status = node.redirects.status();
    assert_eq!(status.started, 3);
    assert_eq!(status.skipped, 997);
    node.wait(60_000);
    node.announce(HOST, MAC_B);
    assert_eq!(node.send(HOST, MAC_A), MAC_B);
}

#[test]
fn host_redirects_are_bounded_and_cannot_starve_next_hops() {
    let mut node = Node::with_rows(&[(GATEWAY, MAC_A)]);
    let announcements: Vec<_> = (0..2_000)
        .map(|number| Ipv4Addr::from_bits(Ipv4Addr::new(172, 18, 16, 0).to_bits() + number))
        .map(|host| {
            node.rows.insert(host.into(), [Some(MAC_C); 2]);
            Announcement::parse(&reply_frame(&host.to_string(), MAC_B)).unwrap()
        })
        .collect();
    node.update(&announcements);
    assert_eq!(node.redirects.active().len(), MAX_HOST_REDIRECTS);
    assert_eq!(node.redirects.tracked_addresses(), MAX_TRACKED_ADDRESSES);
    node.announce(GATEWAY, MAC_B);
    assert_eq!(node.send(REMOTE, MAC_A), MAC_B);
}

#[test]
fn frames_ignored_by_ovn_do_not_start_redirects() {
    // Byte offsets in a VLAN-tagged frame.
    const ETHERNET_DESTINATION: usize = 0;
    const ETHERNET_SOURCE: usize = 6;
    const VLAN_ID_LOW_BYTE: usize = 15;
    const ARP_HARDWARE_TYPE_LOW_BYTE: usize = 19;
    const HOP_LIMIT: usize = 25;
    const ICMPV6_CODE: usize = 59;
    const NDP_OPTION_TYPE: usize = 82;
    const INSIDE_NDP_OPTION: usize = 86;

    let request = |address| {
        let request = NeighbourMessage {
            message: Message::ArpRequest,
            ..NeighbourMessage::answer(&GROUP, ip(address), MAC_B)
        };
        request.to_frame().unwrap()
    };
    let patched = |address, at: usize, bytes: &[u8]| {
        let mut frame = reply_frame(address, MAC_B);
        frame[at..at + bytes.len()].copy_from_slice(bytes);
        frame
    };
    let starts_redirect = |frame: &[u8]| {
        let addresses = [
            HOST,
            HOST6,
            FAR_GATEWAY,
            REMOTE,
            "172.18.0.3",
            MASQUERADE_NEXT_HOP,
        ];
        let mut node = Node::with_rows(&addresses.map(|address| (address, MAC_A)));
        node.receive(frame);
        !node.flows().is_empty()
    };
    for good in [
        request(HOST),
        reply_frame(HOST6, MAC_B),
        reply_frame(FAR_GATEWAY, MAC_B),
    ] {
        assert!(starts_redirect(&good), "{good:x?}");
    }
    for (what, bad) in [
        ("another VLAN", patched(HOST, VLAN_ID_LOW_BYTE, &[7])),
        (
            "another destination",
            patched(HOST, ETHERNET_DESTINATION, &MAC_C.0),
        ),
        ("a multicast source", patched(HOST, ETHERNET_SOURCE, &[3])),
        (
            "the routers' MAC as source",
            patched(HOST, ETHERNET_SOURCE, &GROUP.bridge_mac.0),
        ),
        (
            "another hardware type",
            patched(HOST, ARP_HARDWARE_TYPE_LOW_BYTE, &[6]),
        ),
        ("a request from outside the network", request(FAR_GATEWAY)),
        ("hop limit 254", patched(HOST6, HOP_LIMIT, &[254])),
        ("ICMPv6 code 1", patched(HOST6, ICMPV6_CODE, &[1])),
        (
            "an NA with an NS option",
            patched(HOST6, NDP_OPTION_TYPE, &[1]),
        ),
        (
            "a truncated frame",
            reply_frame(HOST6, MAC_B)[..INSIDE_NDP_OPTION].to_vec(),
        ),
        ("a remote address", reply_frame(REMOTE, MAC_B)),
        ("the node's address", reply_frame("172.18.0.3", MAC_B)),
        (
            "a masquerade address",
            reply_frame(MASQUERADE_NEXT_HOP, MAC_B),
        ),
        ("an address without a row", reply_frame(OTHER_HOST, MAC_B)),
        ("the known MAC", reply_frame(HOST, MAC_A)),
    ] {
        assert!(!starts_redirect(&bad), "{what}");
    }
}

#[test]
fn unusable_macs_and_static_bindings_are_not_redirected() {
    let multicast = Mac([3, 0, 0, 0, 0, 1]);
    for unusable in [multicast, Mac([0; 6]), GROUP.bridge_mac] {
        let mut node = Node::with_rows(&[(HOST, MAC_A), (GATEWAY, unusable)]);
        node.announce(GATEWAY, MAC_B);
        node.announce(HOST, MAC_B);
        let mut claim = reply_frame(HOST, unusable);
        // Use a valid Ethernet source, so that only the announced MAC is unusable.
        claim[6..12].copy_from_slice(&MAC_C.0);
        node.receive(&claim);
        assert_eq!(node.redirects.active(), [], "{unusable}");
    }
    let mut node = Node::with_rows(&[(HOST, MAC_A)]);
    node.static_bindings.insert(ip(HOST));
    node.announce(HOST, MAC_B);
    assert_eq!(node.redirects.active(), []);
}

#[test]
fn event_formats_and_accepts_unknown_end_reason() {
    let mut node = Node::with_rows(&[(GATEWAY, MAC_A)]);
    node.announce(GATEWAY, MAC_B);
    assert_eq!(
        node.redirects.active()[0].to_string(),
        "packets to 172.18.0.1, and packets routed through it, go to 02:aa:00:00:00:02 \
         instead of 02:aa:00:00:00:01"
    );
    let mut json = serde_json::to_value(&node.redirects.withdraw()[0]).unwrap();
    assert_eq!(json["ip"], GATEWAY);
    assert_eq!(json["end"], "withdrawn");
    json["end"] = "new".into();
    let event: Event = serde_json::from_value(json).unwrap();
    assert_eq!(event.end, Some(End::Unknown));
}
