//! Tests that mirror memory usage grows linearly with the number of bridges.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::{Millis, Now},
    mirroring::mirror::{BindingRow, GroupMembers, Member, MirrorSet},
    model::topology::{AgeThreshold, OnLink},
};
use neighsteer_ovsdb::value::Uuid;
use neighsteer_tests::{lab::memory_bytes, own_process};

const ROUTERS: u8 = 50;
const NEIGHBOURS: u8 = 100;
const NOW: Now = Now {
    at: Millis(1_000),
    wall_ms: 1_700_000_000_000,
};

fn member(bridge: u8, router: u8) -> Member {
    Member {
        port: format!("rtoe-GR_net{bridge}.{router}_node").into(),
        datapath: Uuid(uuid::Uuid::from_u128(
            u16::from_be_bytes([bridge, router]).into(),
        )),
        age: AgeThreshold::default(),
    }
}

/// Builds one mirror per bridge, with a row for every router and neighbour. Also returns how much
/// resident memory grew, in bytes.
fn build_mirrors(bridges: u8) -> (MirrorSet, u64) {
    let resident = || memory_bytes(std::process::id(), "RssAnon").unwrap();
    let before = resident();
    let group = |bridge| GroupMembers {
        source: Some(member(bridge, 0)),
        followers: (1..ROUTERS).map(|router| member(bridge, router)).collect(),
        on_link: Arc::new(OnLink::new(["10.0.0.0/8".parse().unwrap()], [])),
        ..GroupMembers::default()
    };
    let groups: BTreeMap<Arc<str>, _> = (0..bridges)
        .map(|bridge| (format!("br{bridge}").into(), group(bridge)))
        .collect();
    let mut set = MirrorSet::default();
    set.announce_groups(&groups);

    for bridge in 0..bridges {
        for Member { port, datapath, .. } in (0..ROUTERS).map(|router| member(bridge, router)) {
            for ip in (1..=NEIGHBOURS).map(|host| IpAddr::from([10, bridge, 0, host])) {
                let row = BindingRow {
                    uuid: Uuid::random(),
                    port: Arc::clone(&port),
                    datapath,
                    ip,
                    ip_text: ip.to_string().into(),
                    mac: Some(Mac([2, 0, 0, 0, 0, 1])),
                    timestamp: NOW.wall_ms,
                };
                set.upsert(&row, NOW);
            }
        }
    }
    set.set_groups(&groups, NOW);
    (set, resident() - before)
}

#[test]
fn memory_grows_linearly_with_bridge_count() {
    if own_process::passed_in_child("memory::memory_grows_linearly_with_bridge_count") {
        return;
    }
    let (_one, bytes_for_one) = build_mirrors(1);
    let (ten, bytes_for_ten) = build_mirrors(10);
    println!("one bridge: {bytes_for_one} bytes; ten bridges: {bytes_for_ten} bytes");
    let rows = ten.mirrors.values().map(|mirror| mirror.status(NOW).rows);
    assert_eq!(rows.collect::<Vec<_>>(), [5_000; 10]);
    // If every bridge kept a copy of all rows, usage would grow 100-fold.
    assert!(
        bytes_for_ten < 20 * bytes_for_one,
        "{bytes_for_one} and {bytes_for_ten} bytes"
    );
}
