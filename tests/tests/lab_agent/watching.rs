//! Tests for `neighsteer bindings`, covering the `--watch` event stream and how rows are reported
//! after their routers move to another bridge.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use neighsteer_tests::{
    exit_code::EXIT_OK,
    lab::{Daemon, Network, UPLINK_BRIDGE, wait_until},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use crate::rig::{Rig, TIMEOUT, eventually};

const HOST: &str = "172.18.7.7";
const WATCH: [&str; 4] = ["bindings", "--watch", "--output", "json"];

/// A running `bindings --watch` process, which is killed on drop.
struct Watcher {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Watcher {
    fn start(rig: &Rig) -> Self {
        let path = |name: &str| rig.lab.directory().join(name);
        let stdout = path("watch.out");
        let stderr = path("watch.err");
        let file = |path: &Path| File::create(path).unwrap();
        let mut command = rig.command(&WATCH);
        command.stdout(file(&stdout)).stderr(file(&stderr));
        let child = command.stdin(Stdio::null()).spawn().unwrap();
        Self {
            child,
            stdout,
            stderr,
        }
    }

    /// Returns the records printed so far, ignoring an incomplete last line.
    fn records(&self) -> Vec<Value> {
        let text = fs::read_to_string(&self.stdout).unwrap();
        let complete_lines = text
            .rsplit_once('\n')
            .map_or("", |(complete_lines, _)| complete_lines);
        complete_lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    fn read_stderr(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap()
    }

    fn wait_for_records(&self, what: &str, predicate: impl Fn(&[Value]) -> bool) {
        eventually(what, || {
            let records = self.records();
            if predicate(&records) {
                Ok(())
            } else {
                Err(format!("{records:#?}\n{}", self.read_stderr()))
            }
        });
    }

    fn wait_for_stderr(&self, what: &str) {
        eventually(what, || {
            let stderr = self.read_stderr();
            if stderr.contains(what) {
                Ok(())
            } else {
                Err(stderr)
            }
        });
    }

    fn wait_for_exit(&mut self) -> Option<i32> {
        wait_for_exit(&mut self.child)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Waits for a process to exit, and returns its exit code.
fn wait_for_exit(child: &mut Child) -> Option<i32> {
    let status = wait_until(TIMEOUT, "the process to exit", || {
        child.try_wait().unwrap().ok_or("still running".to_owned())
    });
    status.unwrap().code()
}

fn records_for<'a>(records: &'a [Value], ip: &str) -> Vec<&'a Value> {
    records.iter().filter(|record| record["ip"] == ip).collect()
}

/// Returns whether the latest record for `ip` shows exactly `followers` followers, all in sync.
fn is_fully_mirrored(records: &[Value], ip: &str, followers: u64) -> bool {
    records_for(records, ip).last().is_some_and(|last| {
        last["event"] != "gone"
            && last["followers"]["right"] == followers
            && last["followers"]["total"] == followers
    })
}

#[test]
fn watch_reports_bindings_across_group_changes_and_reconnects() {
    let mut rig = Rig::with_udns(2).mirroring_to_all();
    let _agent = rig.steering_agent();
    let mut watcher = Watcher::start(&rig);
    watcher.wait_for_records("the initial group record", |records| {
        records
            .first()
            .is_some_and(|record| record["event"] == "group" && record["follower_count"] == 2)
    });

    rig.insert_source_binding(HOST);
    watcher.wait_for_records("both followers to sync", |records| {
        is_fully_mirrored(records, HOST, 2)
    });
    let records = watcher.records();
    let first = records_for(&records, HOST)[0];
    assert_eq!(first["event"], "learnt");
    assert_eq!(first["bridge"], "br-ex");
    assert_eq!(first["mac"], "02:aa:00:00:00:09");

    rig.lab.delete_mac_binding(Network::DEFAULT, HOST).unwrap();
    // `keeping` counts the followers that still have a row after the source lost its own.
    watcher.wait_for_records("the binding's removal", |records| {
        records_for(records, HOST)
            .last()
            .is_some_and(|last| last["event"] == "gone" && last["followers"]["keeping"] == 2)
    });

    rig.lab.add_udn(3).unwrap();
    watcher.wait_for_records("a third follower", |records| {
        records.iter().any(|record| record["follower_count"] == 3)
    });
    rig.insert_source_binding("172.18.7.8");
    watcher.wait_for_records("all three followers to sync", |records| {
        is_fully_mirrored(records, "172.18.7.8", 3)
    });

    rig.lab.kill_daemon(Daemon::Southbound).unwrap();
    watcher.wait_for_stderr("lost OVN_Southbound");
    rig.lab.start_daemon(Daemon::Southbound).unwrap();
    watcher.wait_for_stderr("OVN_Southbound is back");
    rig.insert_source_binding("172.18.7.9");
    watcher.wait_for_records("followers to sync after the reconnect", |records| {
        is_fully_mirrored(records, "172.18.7.9", 3)
    });
    let stderr = watcher.read_stderr();
    assert_eq!(stderr.matches("lost OVN_Southbound").count(), 1, "{stderr}");

    let pid = Pid::from_raw(i32::try_from(watcher.child.id()).unwrap());
    kill(pid, Signal::SIGTERM).unwrap();
    assert_eq!(
        watcher.wait_for_exit(),
        Some(EXIT_OK),
        "{}",
        watcher.read_stderr()
    );
}

#[test]
fn idle_watch_exits_on_sigint_or_closed_stdout() {
    let rig = Rig::with_udns(1);
    for interrupted in [true, false] {
        let mut command = rig.command(&["bindings", "--watch"]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut reader = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        assert!(line.contains("br-ex source: rtoe-GR_"), "{line}");
        if interrupted {
            let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
            kill(pid, Signal::SIGINT).unwrap();
        } else {
            drop(reader);
        }
        assert_eq!(wait_for_exit(&mut child), Some(EXIT_OK));
    }
}

#[test]
fn moved_routers_keep_rows_marked_as_learned_elsewhere() {
    let rig = Rig::with_udns(3).mirroring_to_all();
    let _agent = rig.steering_agent();
    rig.insert_source_binding(HOST);
    rig.wait_for_bindings_on_networks(HOST.parse().unwrap(), &[0, 1, 2, 3]);
    let before = rig.lab.mac_bindings(HOST.parse().unwrap()).unwrap();

    rig.lab.move_to_uplink(&[2, 3]).unwrap();
    rig.wait_until_status("the mirror of the other bridge", |status| {
        let mirror = &status["mirror"][UPLINK_BRIDGE];
        mirror["synced"] == true && mirror["followers"] == 1
    });

    let report = wait_until(Duration::from_secs(60), "the report", || {
        let output = rig.run(&["bindings", "--output", "json"]);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let bridges = report.as_array().map_or(0, Vec::len);
        if bridges == 2 {
            Ok(report)
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    })
    .unwrap();
    let group_on = |bridge: &str| {
        report
            .as_array()
            .unwrap()
            .iter()
            .find(|group| group["bridge"] == bridge)
            .unwrap()
    };
    let moved = group_on(UPLINK_BRIDGE);
    assert_eq!(moved["source"], Network(2).external_port(), "{moved}");

    let binding = moved["bindings"]
        .as_array()
        .unwrap()
        .iter()
        .find(|binding| binding["ip"] == HOST)
        .unwrap();
    assert_eq!(binding["learned_on"], "br-ex", "{report:#}");

    let followers = moved["followers"].as_array().unwrap();
    assert_eq!(followers.len(), 1, "{moved}");
    assert_eq!(followers[0]["port"], Network(3).external_port());
    let learned = followers[0]["learned_elsewhere"].as_array().unwrap();
    assert!(
        learned
            .iter()
            .any(|record| record["ip"] == HOST && record["bridge"] == "br-ex"),
        "{report:#}"
    );
    assert_eq!(group_on("br-ex")["learned_elsewhere"], 0, "{report:#}");

    // The routers that moved still have the same rows.
    let after = rig.lab.mac_bindings(HOST.parse().unwrap()).unwrap();
    let uuids = |rows: &[neighsteer_tests::lab::MacBinding]| -> Vec<String> {
        rows.iter().map(|row| row.uuid.clone()).collect()
    };
    assert_eq!(uuids(&before), uuids(&after));
}
