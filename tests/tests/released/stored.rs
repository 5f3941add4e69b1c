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
        let released: Value = serde_json::from_str(text).unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        assert_eq!(file.damage(), None);
        let read = serde_json::to_value(file.state()).unwrap();
        assert_eq!(fixtures::lost(&released, &read, |_| true), [""; 0]);

        file.set_paused(true).unwrap();
        let written: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(
            fixtures::lost(&released, &written, |_| true),
            [".paused = false"]
        );
        // After a rollback, a release would refuse a field that it does not know.
        let all_releases = fixtures::read("state.json");
        let all_releases: Vec<Value> = all_releases
            .iter()
            .map(|text| serde_json::from_str(text).unwrap())
            .collect();
        let unknown = fixtures::lost(&vec![written].into(), &all_releases.into(), |_| false);
        assert_eq!(unknown, [""; 0]);
    }
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    entries.sort();
    entries
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// Attaches to the uplink. Returns the command's output and the pin folders of the ABI version and the interface.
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

/// Returns a map's line in `pins.txt` without the version, or `None` if the pin is not a map.
fn layout(pin: &Path) -> Option<String> {
    if ["link", "program"]
        .iter()
        .any(|kind| name(pin).contains(kind))
    {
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
        let maps = entries(&interface)
            .into_iter()
            .filter_map(|pin| layout(&pin));
        return fixtures::write_lines(
            &folder.join("pins.txt"),
            maps.map(|line| format!("{} {line}", name(&version))),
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

        // Simulate the release's pins: keep only its maps, and move them to its folder.
        let (folders, mut released): (Vec<_>, Vec<_>) = pins
            .lines()
            .map(|line| line.split_once(' ').unwrap())
            .unzip();
        for pin in entries(&interface) {
            let Some(layout) = layout(&pin) else { continue };
            if released.extract_if(.., |line| *line == layout).count() == 0 {
                fs::remove_file(pin).unwrap();
            }
        }
        assert_eq!(released, [""; 0], "these maps have another layout now");
        fs::rename(&version, version.with_file_name(folders[0])).unwrap();

        let (attached, version, _) = attach(&rig);
        assert_eq!(name(&version), format!("v{}", abi::VERSION));
        assert_eq!(attached["counters_kept"], true, "{attached}");
        assert!(counted() > before);
    }
}
