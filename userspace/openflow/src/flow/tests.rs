//! Tests for formatting flows in ovs-ofctl syntax.

use neighsteer_common::ids::OfPort;

use super::*;
use crate::matching::Protocol;

fn ofport(number: i64) -> OfPort {
    OfPort::from_column(Some(number)).unwrap()
}

#[test]
fn flow_displays_in_ovs_ofctl_syntax() {
    let flow = Flow {
        cookie: Cookie(0xdef_f105),
        table: 0,
        priority: 12,
        matches: Match {
            dl_vlan: Some(100),
            protocol: Some(Protocol::Arp),
            arp_op: Some(1),
            arp_tpa: Some([172, 18, 0, 3].into()),
            ..Match::default()
        },
        actions: vec![
            Action::Output(Port::Number(ofport(2))),
            Action::Output(Port::Local),
            Action::Normal,
            Action::Flood,
        ],
    };
    assert_eq!(
        flow.to_string(),
        "cookie=0xdeff105, priority=12, table=0, dl_vlan=100, arp, arp_op=1, arp_tpa=172.18.0.3, \
         actions=output:2,LOCAL,NORMAL,FLOOD"
    );
}

#[test]
fn flow_without_match_or_actions_displays_as_drop() {
    let flow = Flow {
        cookie: Cookie(0),
        table: 1,
        priority: 0,
        matches: Match::default(),
        actions: Vec::new(),
    };
    assert_eq!(
        flow.to_string(),
        "cookie=0x0, priority=0, table=1, actions=drop"
    );
}
