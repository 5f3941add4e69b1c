//! The lookup's plan, event by event.

use super::{lookup_flows::USED_TABLE, ovn_flows::lookup_fields, *};
use crate::{
    base::time::Millis,
    openflow::{
        Cookie,
        pipeline::{
            PipelineEvent::{Deleted, Present},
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
    };
    let (mut lookup, groups) = (Lookup::new(65, 66), [("br-ex".into(), group)].into());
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

#[test]
fn one_brief_use_needs_no_row_and_a_second_one_does() {
    let (mut lookup, _) = started();
    let learnt = PipelineFlow {
        table: USED_TABLE,
        cookie: USED_COOKIE,
        ..binding(FOLLOWER, "fd00::1", 4)
    };
    for flow in [binding(SOURCE, "fd00::1", 4), learnt.clone()] {
        lookup.apply(Present(flow), START).unwrap();
    }
    assert_eq!(lookup.used_pairs(Millis(2_000)), []);
    lookup
        .apply(Deleted(learnt.clone()), Millis(3_000))
        .unwrap();
    assert_eq!(lookup.used_pairs(Millis(20_000)), []);
    lookup.apply(Present(learnt), Millis(30_000)).unwrap();
    assert_eq!(
        lookup.used_pairs(Millis(30_000)),
        [("blue".into(), "fd00::1".parse().unwrap())]
    );
}
