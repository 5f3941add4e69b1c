//! What a release leaves on a node: `state.json`, and pinned maps. A line of `pins.txt` has the ABI version's folder, a
//! map's name, its type, the sizes of key and value, and the number of entries.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use aya::maps::MapInfo;
use neighsteer::agent::state::StateFile;
use neighsteer_common::abi;
use neighsteer_tests::{
    frames,
    lab::{BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_MAC, NODE_IPV4, wait_until},
};
use serde_json::Value;

use crate::{
    fixtures,
    rig::{Rig, TIMEOUT, packets},
};

#[test]
fn a_released_state_file_is_read_whole_and_written_back_whole() {
    if fixtures::recording().is_some() {
        return;
    }
    for text in &fixtures::read("state.json") {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        fs::write(&path, text).unwrap();
        let former: Value = serde_json::from_str(text).unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        assert_eq!(file.damage(), None);
        let read = serde_json::to_value(file.state()).unwrap();
        assert_eq!(fixtures::lost(&former, &read, |_| true), [""; 0]);

        file.set_paused(true).unwrap();
        let written: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(
            fixtures::lost(&former, &written, |_| true),
            [".paused = false"]
        );
        // After a rollback, a release would refuse a field that it does not know.
        let all = fixtures::read("state.json");
        let all: Vec<Value> = all
            .iter()
            .map(|it| serde_json::from_str(it).unwrap())
            .collect();
        let unknown = fixtures::lost(&vec![written].into(), &all.into(), |_| false);
        assert_eq!(unknown, [""; 0]);
    }
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|it| it.unwrap().path())
        .collect();
    entries.sort();
    entries
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// Attaches to the uplink, and returns the ABI version's folder and the interface's.
fn attach(rig: &Rig) -> (Value, PathBuf, PathBuf) {
    let mac = BRIDGE_MAC.to_string();
    let output = rig.datapath(&[
        "attach",
        &rig.lab.uplink(),
        "--bridge-mac",
        &mac,
        "--output=json",
    ]);
    assert!(output.status.success(), "{output:?}");
    let [version] = entries(&rig.bpffs().join("neighsteer")).try_into().unwrap();
    let [interface] = entries(&version).try_into().unwrap();
    (
        serde_json::from_slice(&output.stdout).unwrap(),
        version,
        interface,
    )
}

/// A line of `pins.txt`, without the version.
fn layout(pin: &Path) -> Option<String> {
    if ["link", "program"].iter().any(|it| name(pin).contains(it)) {
        return None;
    }
    let map = MapInfo::from_pin(pin).unwrap();
    let kind = map.map_type().unwrap();
    let key = map.key_size();
    let value = map.value_size();
    Some(format!(
        "{} {kind:?} {key} {value} {}",
        name(pin),
        map.max_entries()
    ))
}

#[test]
fn released_maps_have_todays_layout_and_their_counters_are_taken_over() {
    let rig = Rig::start(1, &[]);
    if let Some(folder) = fixtures::recording() {
        let (_, version, interface) = attach(&rig);
        let maps = entries(&interface).into_iter().filter_map(|it| layout(&it));
        return fixtures::write_lines(
            &folder.join("pins.txt"),
            maps.map(|it| format!("{} {it}", name(&version))),
        );
    }
    let reply = [frames::arp_reply(
        GATEWAY_MAC,
        GATEWAY_IPV4,
        BRIDGE_MAC,
        NODE_IPV4,
    )];
    let counted = || packets(&rig, "arp-reply", "steer-arp");
    for pins in fixtures::read("pins.txt") {
        let (_, version, interface) = attach(&rig);
        let before = counted();
        rig.lab.send_from_outside(&reply, Duration::ZERO).unwrap();
        wait_until(TIMEOUT, "a counted frame", || {
            if counted() > before {
                Ok(())
            } else {
                Err(before)
            }
        })
        .unwrap();

        // Today's pins become the release's: its maps, in its folder.
        let (folders, mut former): (Vec<_>, Vec<_>) =
            pins.lines().map(|it| it.split_once(' ').unwrap()).unzip();
        for pin in entries(&interface) {
            let Some(layout) = layout(&pin) else { continue };
            if former.extract_if(.., |it| *it == layout).count() == 0 {
                fs::remove_file(pin).unwrap();
            }
        }
        assert_eq!(former, [""; 0], "these maps have another layout now");
        fs::rename(&version, version.with_file_name(folders[0])).unwrap();

        let (attached, version, _) = attach(&rig);
        assert_eq!(name(&version), format!("v{}", abi::VERSION));
        assert_eq!(attached["counters_kept"], true, "{attached}");
        assert!(counted() > before);
    }
}
