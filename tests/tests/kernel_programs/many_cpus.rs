//! Tests the LRU maps of servers with many CPUs. Only the list of online CPUs is imitated.

use std::fs;

use aya::maps::{HashMap, Map, MapData, MapInfo};
use neighsteer_common::{
    abi::{self, RequestCounts, RequestKey},
    verdict::{Decision, Kind},
};
use neighsteer_datapath::{
    attach::{AttachOptions, attach_member},
    hook::Hook,
    mac_changes::MacChangeMaps,
    read,
};
use nix::{
    mount::{MsFlags, mount},
    net::if_::if_nametoindex,
};

use crate::veth::*;

/// The pins of the LRU maps as all releases have them, and as an uplink with 512 CPUs gets them.
const RELEASED_PINS: [&str; 2] = ["neighbours 16384", "requests 4096"];
const PINS_FOR_512: [&str; 2] = ["neighbours-large 73728", "requests-large 67584"];

/// Makes `count` CPUs appear online in the mount namespace of `_pair`.
fn set_online_cpus(_pair: &VethPair, count: usize) {
    let list = tempfile::NamedTempFile::new().unwrap();
    fs::write(&list, format!("0-{}\n", count - 1)).unwrap();
    let online = "/sys/devices/system/cpu/online";
    // The kernel refuses to mount over an earlier list, whose file is deleted.
    let _was_mounted = nix::mount::umount(online);
    let none = None::<&str>;
    mount(Some(list.path()), online, none, MsFlags::MS_BIND, none).unwrap();
}

/// Returns the name and size of each existing pin among `names`.
fn pinned(pair: &VethPair, names: &[&str]) -> Vec<String> {
    let describe = |name: &&str| {
        let info = MapInfo::from_pin(pair.pins().join(name)).ok()?;
        Some(format!("{name} {}", info.max_entries()))
    };
    names.iter().filter_map(describe).collect()
}

fn counting_pins(pair: &VethPair) -> Vec<String> {
    let names = [
        "neighbours",
        "neighbours-large",
        "requests",
        "requests-large",
    ];
    pinned(pair, &names)
}

/// Sends a reply, and checks that it is the sender's `count`th.
fn assert_reply_is_counted(pair: &VethPair, count: u64) {
    send(&arp_reply(BRIDGE_MAC));
    pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, count);
    neighsteer_tests::lab::wait_until(TIMEOUT, "the sender's count", || {
        let senders = read::senders(UPLINK, &pair.bpffs()).unwrap();
        match senders.as_slice() {
            [sender] if sender.answered == count => Ok(()),
            _ => Err(format!("{senders:?}")),
        }
    })
    .unwrap();
}

#[test]
fn uplink_maps_are_sized_for_cpus_and_keep_their_counts() {
    let Some(pair) = VethPair::new() else { return };
    let pins_for_128 = ["neighbours-large 24576", "requests-large 18432"];
    for (cpus, pins, last_macs) in [
        (2, RELEASED_PINS, "last_macs 16384"),
        (128, pins_for_128, "last_macs 24576"),
        (512, PINS_FOR_512, "last_macs 73728"),
    ] {
        set_online_cpus(&pair, cpus);
        for count in 1..=2 {
            pair.attach(Hook::Tc);
            assert_eq!(counting_pins(&pair), pins);
            assert_eq!(pinned(&pair, &["last_macs"]), [last_macs]);
            assert_reply_is_counted(&pair, count);
        }
        pair.detach();
        assert!(pair.is_clean());
    }
}

#[test]
fn released_pins_stay_in_use_on_large_server() {
    let Some(pair) = VethPair::new() else { return };
    set_online_cpus(&pair, 2);
    pair.attach(Hook::Tc);
    assert_reply_is_counted(&pair, 1);

    set_online_cpus(&pair, 512);
    // After a rollback, the enlarged maps are still pinned beside those of the older release.
    let leftover = HashMap::<MapData, u32, u64>::create(64, 0).unwrap();
    leftover.pin(pair.pins().join("neighbours-large")).unwrap();
    assert_reply_is_counted(&pair, 2);

    assert!(pair.attach(Hook::Tc).counters_kept);
    assert_eq!(counting_pins(&pair), RELEASED_PINS);
    assert_reply_is_counted(&pair, 3);
}

#[test]
fn bond_members_share_enlarged_map() {
    let Some(pair) = VethPair::new() else { return };
    set_online_cpus(&pair, 512);
    let bond = [UPLINK, OUTSIDE].map(str::to_owned);
    let [first, second] = bond.each_ref().map(|member| {
        let options = AttachOptions {
            interface: member.clone(),
            ..pair.options(Hook::Tc)
        };
        attach_member(&options, &bond, /* is_offloaded */ false).unwrap();
        MacChangeMaps::for_interface(member, &pair.bpffs()).unwrap()
    });
    assert_eq!(first, second);
}

#[test]
fn maps_of_other_ports_do_not_grow() {
    let Some(pair) = VethPair::new() else { return };
    set_online_cpus(&pair, 512);
    let options = AttachOptions {
        policy: None,
        ..pair.options(Hook::Tc)
    };
    neighsteer_datapath::attach::attach(&options).unwrap();
    assert_eq!(counting_pins(&pair), RELEASED_PINS);
}

#[test]
fn reading_enlarged_map_returns_only_most_recent_entries() {
    const ENTRIES: u64 = 3 * abi::REQUESTS_MAX_ENTRIES as u64;
    let Some(pair) = VethPair::new() else { return };
    set_online_cpus(&pair, 512);
    pair.attach(Hook::Tc);
    let map = MapData::from_pin(pair.pins().join("requests-large")).unwrap();
    let mut map = HashMap::try_from(Map::LruHashMap(map)).unwrap();
    let interface_index = if_nametoindex(UPLINK).unwrap();
    for last_seen_ns in 0..ENTRIES {
        let key = RequestKey {
            interface_index,
            vlan: 0,
            reserved: [0; 2],
            target: u128::from(last_seen_ns).to_be_bytes(),
        };
        let counts = RequestCounts {
            requests: 1,
            last_seen_ns,
        };
        HashMap::<_, RequestKey, RequestCounts>::insert(&mut map, key, counts, 0).unwrap();
    }

    let requests = read::sent_requests(UPLINK, &pair.bpffs()).unwrap();
    assert_eq!(requests.len(), abi::REQUESTS_MAX_ENTRIES);
    let oldest = requests.iter().map(|entry| entry.last_seen_ns).min();
    assert_eq!(oldest, Some(ENTRIES - abi::REQUESTS_MAX_ENTRIES as u64));
}
