//! Feeds flow monitor events and packet-ins to the shared lookup, and checks the flows it plans and
//! the usage it reports.

use neighsteer_openflow::{
    ids::Cookie,
    pipeline_flow::{
        Field,
        PipelineEvent::{self, Deleted, PacketIn, Present},
        PipelineFlow,
    },
};

use super::{ovn_flows::lookup_fields, *};
use crate::base::time::Millis;

const SOURCE: PortKeys = PortKeys {
    datapath: 1,
    port: 2,
};
const FOLLOWER: PortKeys = PortKeys {
    datapath: 7,
    port: 3,
};
const SOURCE_COOKIE: u64 = 1;
const FOLLOWER_COOKIE: u64 = 2;
const OTHER_PORT_COOKIE: u64 = 3;
const UNRELATED_COOKIE: u64 = 9;
const PORT_TABLE: u8 = 65;
const BINDING_TABLE: u8 = 66;
/// The first register of an IPv6 next hop. Some OVN versions use register 0 instead.
const IPV6_REGISTER: u8 = 4;
const STATIC_BINDING_PRIORITY: u16 = 150;
const ETH_TYPE_IPV4: u64 = 0x0800;
const ETH_TYPE_IPV6: u64 = 0x86dd;
const START: Millis = Millis(0);

fn port_flow(cookie: u64, keys: PortKeys) -> PipelineFlow {
    PipelineFlow {
        table: PORT_TABLE,
        priority: 100,
        cookie: Cookie(cookie),
        fields: keys.fields(),
        actions: Vec::new(),
    }
}

fn binding_flow(keys: PortKeys, ip: &str, register: u8) -> PipelineFlow {
    PipelineFlow {
        table: BINDING_TABLE,
        fields: lookup_fields(keys, ip.parse().unwrap(), register),
        ..port_flow(UNRELATED_COOKIE, keys)
    }
}

fn setup() -> (Lookup, Groups) {
    let group = Group {
        source: Cookie(SOURCE_COOKIE),
        followers: [("blue".into(), Cookie(FOLLOWER_COOKIE))].into(),
        exceptions: Exceptions::new(),
        followers_without_packet_ins: [].into(),
    };
    let mut lookup = Lookup::new(PORT_TABLE, BINDING_TABLE);
    let groups = [("br-ex".into(), group)].into();
    for flow in [
        port_flow(SOURCE_COOKIE, SOURCE),
        port_flow(FOLLOWER_COOKIE, FOLLOWER),
    ] {
        lookup.apply(Present(flow), START).unwrap();
    }
    lookup.set_groups(&groups);
    (lookup, groups)
}

#[test]
fn source_with_missing_reused_or_ambiguous_tunnel_key_is_skipped() {
    let other = PortKeys {
        datapath: 5,
        port: 2,
    };
    let missing = Deleted(port_flow(SOURCE_COOKIE, SOURCE));
    let reused = Present(port_flow(OTHER_PORT_COOKIE, SOURCE));
    let ambiguous = Present(port_flow(SOURCE_COOKIE, other));
    for event in [missing, reused, ambiguous] {
        let (mut lookup, groups) = setup();
        assert!(
            lookup
                .flows(&groups)
                .unwrap()
                .contains(&lookup_flows::follower_flow(FOLLOWER, SOURCE))
        );
        let needs_replan = lookup.apply(event, START);
        assert_eq!(needs_replan, Ok(true));
        lookup.set_groups(&groups);
        assert_eq!(lookup.flows(&groups), Err(LookupError::NoRouterFlows));
    }
}

#[test]
fn static_binding_is_excluded_in_every_register_layout() {
    for (ip, register) in [("10.0.0.1", 0), ("fd00::1", 0), ("fd00::1", 4)] {
        let (mut lookup, groups) = setup();
        let flow = PipelineFlow {
            priority: STATIC_BINDING_PRIORITY,
            ..binding_flow(SOURCE, ip, register)
        };
        let needs_replan = lookup.apply(Present(flow.clone()), START);
        assert_eq!(needs_replan, Ok(true));
        assert!(
            lookup
                .flows(&groups)
                .unwrap()
                .contains(&lookup_flows::exception_flow(
                    flow.fields,
                    /* mac */ None
                ))
        );
    }
}

#[test]
fn occupied_table_is_rejected() {
    let flow = PipelineFlow {
        table: lookup_flows::SOURCE_TABLE,
        ..port_flow(UNRELATED_COOKIE, SOURCE)
    };
    let (mut lookup, _) = setup();
    assert_eq!(
        lookup.apply(Present(flow), START),
        Err(LookupError::TableTaken(lookup_flows::SOURCE_TABLE))
    );
}

/// Adds a source binding for `ip` and returns a packet-in for the follower using it. Zero registers
/// are omitted, as in Open vSwitch.
fn packet_in(lookup: &mut Lookup, ip: &str) -> PipelineEvent {
    lookup
        .apply(Present(binding_flow(SOURCE, ip, IPV6_REGISTER)), START)
        .unwrap();
    let mut fields = binding_flow(FOLLOWER, ip, IPV6_REGISTER).fields;
    fields.retain(|_, value| *value != 0);
    fields.insert(
        Field::EthType,
        if ip.contains(':') {
            ETH_TYPE_IPV6
        } else {
            ETH_TYPE_IPV4
        },
    );
    PacketIn(fields)
}

#[test]
fn occasional_use_must_span_five_seconds_to_qualify_for_row() {
    for ip in ["10.0.0.1", "fd00::1"] {
        let (mut lookup, _) = setup();
        let packet = packet_in(&mut lookup, ip);
        for at in [0, 1_000, 3_000] {
            lookup.apply(packet.clone(), Millis(at)).unwrap();
        }
        assert_eq!(lookup.take_used_pairs(Millis(20_000)), []);
        lookup.apply(packet, Millis(30_000)).unwrap();
        let port_and_neighbour = ("blue".into(), ip.parse().unwrap());
        assert_eq!(lookup.take_used_pairs(Millis(30_000)), [port_and_neighbour]);
        assert_eq!(lookup.take_used_pairs(Millis(33_000)), []);
    }
}

#[test]
fn stream_at_meter_rate_qualifies_after_two_seconds() {
    let (mut lookup, _) = setup();
    let packet = packet_in(&mut lookup, "10.0.0.1");
    // The most that the meter allows: a burst of 20 packets, then one every 50 ms.
    let burst = std::iter::repeat_n(0, 20);
    for at in burst.chain((50..=2_000).step_by(50)) {
        assert_eq!(lookup.take_used_pairs(Millis(at)), []);
        lookup.apply(packet.clone(), Millis(at)).unwrap();
    }
    assert_eq!(lookup.take_used_pairs(Millis(2_000)).len(), 1);
    assert!(!lookup.take_meter_exceeded());
    for _ in 0..50 {
        lookup.apply(packet.clone(), Millis(2_001)).unwrap();
    }
    assert!(lookup.take_meter_exceeded());
}

#[test]
fn follower_uses_lookup_without_meter_after_mirroring_ends() {
    let (lookup, mut groups) = setup();
    assert_eq!(meters(&lookup.flows(&groups).unwrap()).len(), 1);
    for group in groups.values_mut() {
        group.continue_without_mirror();
    }
    let flows = lookup.flows(&groups).unwrap();
    assert!(meters(&flows).is_empty());
    assert!(flows.contains(&lookup_flows::follower_flow(FOLLOWER, SOURCE)));
}

#[test]
fn additions_end_with_lease_and_spacer() {
    let (mut lookup, groups) = setup();
    let flows = lookup.flows(&groups).unwrap();
    lookup.installed = flows.clone();
    let reinstall_all = false;
    assert_eq!(lookup.changes(&flows, reinstall_all), (vec![], vec![]));
    let report = lookup_flows::report_flow(FOLLOWER);
    lookup.installed.remove(&report);
    let [lease, spacer] = lookup_flows::lease_and_spacer(BINDING_TABLE);
    let (_, additions) = lookup.changes(&flows, reinstall_all);
    assert_eq!(additions, [&report, &lease, &spacer]);
}
