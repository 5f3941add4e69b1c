//! The lookup's plan, event by event.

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
const START: Millis = Millis(0);

fn port(cookie: u64, keys: PortKeys) -> PipelineFlow {
    PipelineFlow {
        table: 65,
        priority: 100,
        cookie: Cookie(cookie),
        fields: keys.fields(),
        actions: Vec::new(),
    }
}

fn binding(keys: PortKeys, ip: &str, register: u8) -> PipelineFlow {
    PipelineFlow {
        table: 66,
        fields: lookup_fields(keys, ip.parse().unwrap(), register),
        ..port(9, keys)
    }
}

fn started() -> (Lookup, Groups) {
    let group = Group {
        source: Cookie(1),
        followers: [("blue".into(), Cookie(2))].into(),
        exceptions: Exceptions::new(),
        muted: [].into(),
    };
    let mut lookup = Lookup::new(65, 66);
    let groups = [("br-ex".into(), group)].into();
    for flow in [port(1, SOURCE), port(2, FOLLOWER)] {
        lookup.apply(Present(flow), START).unwrap();
    }
    lookup.set_groups(&groups);
    (lookup, groups)
}

#[test]
fn a_source_whose_key_is_gone_taken_or_ambiguous_is_not_read() {
    let other = PortKeys {
        datapath: 5,
        port: 2,
    };
    for event in [
        Deleted(port(1, SOURCE)),
        Present(port(3, SOURCE)),
        Present(port(1, other)),
    ] {
        let (mut lookup, groups) = started();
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
fn a_static_binding_is_excepted_in_the_registers_of_each_release() {
    for (ip, register) in [("10.0.0.1", 0), ("fd00::1", 0), ("fd00::1", 4)] {
        let (mut lookup, groups) = started();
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
fn another_programs_table_is_not_used() {
    let flow = PipelineFlow {
        table: 201,
        ..port(9, SOURCE)
    };
    assert_eq!(
        started().0.apply(Present(flow), START),
        Err(LookupError::TableTaken(201))
    );
}

/// The follower's packet to a neighbour that the source knows. Like Open vSwitch, this leaves out registers that are 0.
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
fn one_brief_use_needs_no_row_and_a_second_one_does() {
    for ip in ["10.0.0.1", "fd00::1"] {
        let (mut lookup, _) = started();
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
fn a_stream_that_uses_up_its_meter_needs_a_row_after_two_seconds_and_is_no_excess() {
    let (mut lookup, _) = started();
    let packet = packet_in(&mut lookup, "10.0.0.1");
    let burst = std::iter::repeat_n(0, 20);
    for at in burst.chain((50..=2_000).step_by(50)) {
        assert_eq!(lookup.used_pairs(Millis(at)), []);
        lookup.apply(packet.clone(), Millis(at)).unwrap();
    }
    assert_eq!(lookup.used_pairs(Millis(2_000)).len(), 1);
    assert!(!lookup.take_excess());
    for _ in 0..50 {
        lookup.apply(packet.clone(), Millis(2_001)).unwrap();
    }
    assert!(lookup.take_excess());
}

#[test]
fn a_muted_follower_keeps_the_lookup_and_needs_no_meter() {
    let (lookup, mut groups) = started();
    assert_eq!(meters(&lookup.flows(&groups).unwrap()).len(), 1);
    for group in groups.values_mut() {
        group.end_mirroring();
    }
    let flows = lookup.flows(&groups).unwrap();
    assert!(meters(&flows).is_empty());
    assert!(flows.contains(&lookup_flows::follower(FOLLOWER, SOURCE)));
}

#[test]
fn every_addition_ends_with_the_lease_and_its_spacer() {
    let (mut lookup, groups) = started();
    let flows = lookup.flows(&groups).unwrap();
    lookup.installed = flows.clone();
    assert_eq!(lookup.changes(&flows, false), (vec![], vec![]));
    let report = lookup_flows::report(FOLLOWER);
    lookup.installed.remove(&report);
    let [lease, spacer] = lookup_flows::lease_and_spacer(66);
    assert_eq!(lookup.changes(&flows, false).1, [&report, &lease, &spacer]);
}
