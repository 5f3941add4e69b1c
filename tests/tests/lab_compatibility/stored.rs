//! Tests that this build can take over the `state.json` and pinned eBPF maps that an earlier
//! release left on the node.
//!
//! Each line in the `pins.txt` fixture describes one map: ABI version directory, name, type, key
//! size, value size and maximum entries.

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
fn released_state_file_round_trips() {
    if fixtures::recording_dir().is_some() {
        return;
    }
    let compare_all_values = |_: &str| true;
    // There is one state file per release.
    for text in &fixtures::read_from_all_releases("state.json") {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        fs::write(&path, text).unwrap();
        let released: Value = serde_json::from_str(text).unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        assert_eq!(file.damage(), None);
        let loaded = serde_json::to_value(file.state()).unwrap();
        assert_eq!(
            fixtures::missing_or_changed_paths(&released, &loaded, compare_all_values),
            Vec::<String>::new()
        );

        file.set_paused(true).unwrap();
        let written: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(
            fixtures::missing_or_changed_paths(&released, &written, compare_all_values),
            [".paused = false"],
            "only the released value of `paused` should have been replaced"
        );
        // We must not write new fields, because an older release would reject them after a
        // rollback.
        let all_releases: Vec<Value> = fixtures::read_from_all_releases("state.json")
            .iter()
            .map(|text| serde_json::from_str(text).unwrap())
            .collect();
        // Compare as arrays, so that a field counts as known if any release has it.
        let unknown =
            fixtures::missing_paths(&Value::Array(vec![written]), &Value::Array(all_releases));
        assert_eq!(unknown, Vec::<String>::new());
    }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    entries.sort();
    entries
}

fn file_name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// The result of `neighsteer attach`.
struct Attachment {
    output: Value,
    /// The pin directory for the ABI version.
    version_dir: PathBuf,
    /// The subdirectory of `version_dir` that holds the uplink's pins.
    interface_dir: PathBuf,
}

/// Attaches the eBPF program to the uplink.
fn attach(rig: &Rig) -> Attachment {
    let mac = BRIDGE_MAC.to_string();
    let output = rig.datapath(&[
        "attach",
        &rig.lab.uplink(),
        "--bridge-mac",
        &mac,
        "--output=json",
    ]);
    assert!(output.status.success(), "{output:?}");
    let [version_dir] = entries(&rig.bpffs().join("neighsteer")).try_into().unwrap();
    let [interface_dir] = entries(&version_dir).try_into().unwrap();
    Attachment {
        output: serde_json::from_slice(&output.stdout).unwrap(),
        version_dir,
        interface_dir,
    }
}

/// Returns a map's line in `pins.txt` without the version, or `None` if the pin is not a map.
fn layout(pin: &Path) -> Option<String> {
    if ["link", "program"]
        .iter()
        .any(|kind| file_name(pin).contains(kind))
    {
        return None;
    }
    let map = MapInfo::from_pin(pin).unwrap();
    let kind = map.map_type().unwrap();
    let key_size = map.key_size();
    let value_size = map.value_size();
    // A machine with many CPUs enlarges the LRU maps, which `kernel_programs` tests.
    let entries = map.max_entries() as usize;
    let (name, entries) = match file_name(pin) {
        "neighbours-large" => ("neighbours", abi::NEIGHBOURS_MAX_ENTRIES),
        "requests-large" => ("requests", abi::REQUESTS_MAX_ENTRIES),
        "last_macs" => ("last_macs", entries.min(abi::NEIGHBOURS_MAX_ENTRIES)),
        name => (name, entries),
    };
    Some(format!("{name} {kind:?} {key_size} {value_size} {entries}"))
}

#[test]
fn released_maps_keep_their_layout_and_counters() {
    let rig = Rig::with_udns(1);
    if let Some(dir) = fixtures::recording_dir() {
        let attachment = attach(&rig);
        let maps = entries(&attachment.interface_dir)
            .into_iter()
            .filter_map(|pin| layout(&pin));
        return fixtures::write_lines(
            &dir.join("pins.txt"),
            maps.map(|line| format!("{} {line}", file_name(&attachment.version_dir))),
        );
    }
    let reply = [frames::arp_reply(
        GATEWAY_MAC,
        GATEWAY_IPV4,
        BRIDGE_MAC,
        NODE_IPV4,
    )];
    let reply_count = || packets(&rig, "arp-reply", "steer-arp");

    for pins in fixtures::read_from_all_releases("pins.txt") {
        let attachment = attach(&rig);
        let before = reply_count();
        rig.lab.send_from_outside(&reply, Duration::ZERO).unwrap();
        wait_until(TIMEOUT, "the frame to be counted", || {
            if reply_count() > before {
                Ok(())
            } else {
                Err(before)
            }
        })
        .unwrap();

        // Recreate the old release's pins: delete the maps it did not have and rename the directory
        // to its ABI version.
        let (version_dirs, mut unmatched_layouts): (Vec<_>, Vec<_>) = pins
            .lines()
            .map(|line| line.split_once(' ').unwrap())
            .unzip();
        for pin in entries(&attachment.interface_dir) {
            let Some(layout) = layout(&pin) else { continue };
            // Remove the matching line, so that only changed or missing maps remain.
            if unmatched_layouts.contains(&layout.as_str()) {
                unmatched_layouts.retain(|line| *line != layout);
            } else {
                fs::remove_file(pin).unwrap();
            }
        }
        assert!(
            unmatched_layouts.is_empty(),
            "map layouts have changed: {unmatched_layouts:?}"
        );
        let released_dir = attachment.version_dir.with_file_name(version_dirs[0]);
        fs::rename(&attachment.version_dir, released_dir).unwrap();

        // Attaching again must migrate those pins and keep their counters.
        let Attachment {
            output,
            version_dir,
            ..
        } = attach(&rig);
        assert_eq!(file_name(&version_dir), format!("v{}", abi::VERSION));
        assert_eq!(output["counters_kept"], true, "{output}");
        assert!(reply_count() > before);
    }
}
