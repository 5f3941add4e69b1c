//! Feeds flow monitor events and packet-ins to the shared lookup, and checks the flows it plans and
//! the usage it reports.

use super::{ovn_flows::lookup_fields, *};
use crate::{
    base::time::Millis,
    openflow::{
        Cookie,
        pipeline::{
            Field,
            PipelineEvent::{self, Deleted, PacketIn, Present},
            PipelineFlow,
        },
    },
};

const SOURCE: PortKeys = PortKeys {
    datapath: 1,
    port: 2,
};
const FOLLOWER: PortKeys = PortKeys {
    datapath: 7,
    port: 3,
};
const PORT_TABLE: u8 = 65;
const BINDING_TABLE: u8 = 66;
const START: Millis = Millis(0);

fn port(cookie: u64, keys: PortKeys) -> PipelineFlow {
    PipelineFlow {
        table: PORT_TABLE,
        priority: 100,
        cookie: Cookie(cookie),
        fields: keys.fields(),
        actions: Vec::new(),
    }
}

fn binding(keys: PortKeys, ip: &str, register: u8) -> PipelineFlow {
    PipelineFlow {
        table: BINDING_TABLE,
        fields: lookup_fields(keys, ip.parse().unwrap(), register),
        ..port(9, keys)
    }
}

fn setup() -> (Lookup, Groups) {
    let group = Group {
        source: Cookie(1),
        followers: [("blue".into(), Cookie(2))].into(),
        exceptions: Exceptions::new(),
        muted: [].into(),
    };
    let mut lookup = Lookup::new(PORT_TABLE, BINDING_TABLE);
    let groups = [("br-ex".into(), group)].into();
    for flow in [port(1, SOURCE), port(2, FOLLOWER)] {
        lookup.apply(Present(flow), START).unwrap();
    }
    lookup.set_groups(&groups);
    (lookup, groups)
}

#[test]
fn source_with_missing_reused_or_ambiguous_key_is_skipped() {
    let other = PortKeys {
        datapath: 5,
        port: 2,
    };
    for event in [
        Deleted(port(1, SOURCE)),
        Present(port(3, SOURCE)),
        Present(port(1, other)),
    ] {
        let (mut lookup, groups) = setup();
        assert!(
            lookup
                .flows(&groups)
                .unwrap()
                .contains(&lookup_flows::follower(FOLLOWER, SOURCE))
        );
        assert_eq!(lookup.apply(event, START), Ok(true));
        lookup.set_groups(&groups);
        assert_eq!(lookup.flows(&groups), Err(LookupError::NoRouterFlows));
    }
}

#[test]
fn static_binding_is_excluded_in_every_register_layout() {
    for (ip, register) in [("10.0.0.1", 0), ("fd00::1", 0), ("fd00::1", 4)] {
        let (mut lookup, groups) = setup();
        let flow = PipelineFlow {
            priority: 150,
            ..binding(SOURCE, ip, register)
        };
        assert_eq!(lookup.apply(Present(flow.clone()), START), Ok(true));
        assert!(
            lookup
                .flows(&groups)
                .unwrap()
                .contains(&lookup_flows::exception(flow.fields, None))
        );
    }
}

#[test]
fn occupied_table_is_rejected() {
    let flow = PipelineFlow {
        table: 201,
        ..port(9, SOURCE)
    };
    let (mut lookup, _) = setup();
    assert_eq!(
        lookup.apply(Present(flow), START),
        Err(LookupError::TableTaken(201))
    );
}

/// Adds a source binding for `ip` and returns a packet-in for the follower using it. Zero registers
/// are omitted, as in Open vSwitch.
fn packet_in(lookup: &mut Lookup, ip: &str) -> PipelineEvent {
    lookup
        .apply(Present(binding(SOURCE, ip, 4)), START)
        .unwrap();
    let mut fields = binding(FOLLOWER, ip, 4).fields;
    fields.retain(|_, value| *value != 0);
    fields.insert(
        Field::EthType,
        if ip.contains(':') { 0x86dd } else { 0x0800 },
    );
    PacketIn(fields)
}

#[test]
fn only_repeated_use_qualifies_for_row() {
    for ip in ["10.0.0.1", "fd00::1"] {
        let (mut lookup, _) = setup();
        let packet = packet_in(&mut lookup, ip);
        for at in [0, 1_000, 3_000] {
            lookup.apply(packet.clone(), Millis(at)).unwrap();
        }
        assert_eq!(lookup.used_pairs(Millis(20_000)), []);
        lookup.apply(packet, Millis(30_000)).unwrap();
        let pair = ("blue".into(), ip.parse().unwrap());
        assert_eq!(lookup.used_pairs(Millis(30_000)), [pair]);
        assert_eq!(lookup.used_pairs(Millis(33_000)), []);
    }
}

#[test]
fn stream_at_meter_rate_qualifies_after_two_seconds() {
    let (mut lookup, _) = setup();
    let packet = packet_in(&mut lookup, "10.0.0.1");
    let burst = std::iter::repeat_n(0, 20);
    for at in burst.chain((50..=2_000).step_by(50)) {
        assert_eq!(lookup.used_pairs(Millis(at)), []);
        lookup.apply(packet.clone(), Millis(at)).unwrap();
    }
    assert_eq!(lookup.used_pairs(Millis(2_000)).len(), 1);
    assert!(!lookup.take_meter_exceeded());
    for _ in 0..50 {
        lookup.apply(packet.clone(), Millis(2_001)).unwrap();
    }
    assert!(lookup.take_meter_exceeded());
}

#[test]
fn muted_follower_uses_lookup_without_meter() {
    let (lookup, mut groups) = setup();
    assert_eq!(meters(&lookup.flows(&groups).unwrap()).len(), 1);
    for group in groups.values_mut() {
        group.end_mirroring();
    }
    let flows = lookup.flows(&groups).unwrap();
    assert!(meters(&flows).is_empty());
    assert!(flows.contains(&lookup_flows::follower(FOLLOWER, SOURCE)));
}

#[test]
fn additions_end_with_lease_and_spacer() {
    let (mut lookup, groups) = setup();
    let flows = lookup.flows(&groups).unwrap();
    lookup.installed = flows.clone();
    assert_eq!(lookup.changes(&flows, false), (vec![], vec![]));
    let report = lookup_flows::report(FOLLOWER);
    lookup.installed.remove(&report);
    let [lease, spacer] = lookup_flows::lease_and_spacer(BINDING_TABLE);
    let (_, additions) = lookup.changes(&flows, false);
    assert_eq!(additions, [&report, &lease, &spacer]);
}
