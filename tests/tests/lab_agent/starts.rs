//! Tests agent startup in adverse conditions: leftover state, missing capabilities, a full file
//! system, or databases that are not up yet.
//!
//! The *datapath* is the agent's eBPF program. Steering and mirroring work without it.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, ErrorKind},
    os::unix::fs::chown,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use neighsteer_common::abi;
use neighsteer_tests::{
    chart::Pod,
    exit_code::{EXIT_ERROR, EXIT_FAULT},
    lab::{BRIDGE_MAC, Daemon, Lab, wait_until},
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::rig::{
    COOKIE, FLOW_COUNT, Rig, STEER, STEER_PERMANENTLY, TIMEOUT, eventually, gateway_reply, packets,
    wait_for_steering_and_mirroring,
};

/// The end of the warning that the agent logs while it waits for a database.
const DATABASE_WAIT_WARNING: &str = "for a database";

/// Sends one ARP reply, and returns how many the datapath has counted so far.
fn send_reply_and_read_count(rig: &Rig) -> u64 {
    let frames = [gateway_reply()];
    rig.lab.send_from_outside(&frames, Duration::ZERO).unwrap();
    packets(rig, "arp-reply", "steer-arp")
}

#[test]
fn pins_from_other_versions_are_adopted_with_their_counters() {
    let rig = Rig::with_udns(1);
    let uplink = rig.lab.uplink();
    let mac = BRIDGE_MAC.to_string();
    let attached = rig.datapath(&["attach", &uplink, "--bridge-mac", &mac]);
    assert!(attached.status.success(), "{attached:?}");

    let nonzero_count = || match send_reply_and_read_count(&rig) {
        0 => Err("the count is still zero".to_owned()),
        counted => Ok(counted),
    };
    let mut before = eventually("frames to be counted", nonzero_count);
    let versions = rig.bpffs().join("neighsteer");
    let current_pins = versions.join(format!("v{}", abi::VERSION));

    // ABI version 2 has the same counters but lacks the `checks` map. A future version may have
    // maps that this agent does not recognise.
    for (version, neighbour) in [("v2", "172.18.7.2"), ("v9", "172.18.7.9")] {
        let other_pins = versions.join(version);
        fs::rename(&current_pins, &other_pins).unwrap();
        let checks_map = other_pins.join(&uplink).join("checks");
        if version == "v2" {
            fs::remove_file(&checks_map).unwrap()
        } else {
            fs::rename(&checks_map, checks_map.with_file_name("unknown_map")).unwrap()
        }
        let mut agent = rig.agent(&STEER);
        wait_for_steering_and_mirroring(&rig, neighbour);
        let status = rig.status();
        assert!(status["datapath"][0]["mode"].is_string(), "{status}");
        assert!(!other_pins.exists());
        let after = packets(&rig, "arp-reply", "steer-arp");
        assert!(after >= before, "the count fell from {before} to {after}");
        before = after;
        assert!(agent.terminate(TIMEOUT).unwrap().success());
    }
}

/// Older agents could steer by matching a packet mark set by their eBPF program.
#[test]
fn legacy_mark_based_flows_are_replaced() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    for flow in [
        "priority=52,in_port=1,pkt_mark=0x6e730034,actions=load:0->NXM_NX_PKT_MARK[],output:2,NORMAL",
        "priority=51,in_port=1,arp,actions=output:2,NORMAL",
    ] {
        let flow = format!("cookie={COOKIE},{flow}");
        rig.lab.ofctl_on("br-ex", &["add-flow"], &[&flow]).unwrap();
    }
    assert_eq!(rig.our_flows().len(), 2);
    let _agent = rig.steering_agent();
    let flows = rig.our_flows();
    let is_legacy =
        |flow: &String| flow.contains("pkt_mark=0x6e730034") || flow.contains("priority=51");
    assert!(
        flows.len() == FLOW_COUNT && !flows.iter().any(is_legacy),
        "{flows:#?}"
    );
}

/// Asserts that steering and mirroring work while `status` reports `expected_error` for the
/// datapath.
pub fn assert_steers_without_datapath(rig: &Rig, neighbour: &str, expected_error: &str) {
    wait_for_steering_and_mirroring(rig, neighbour);
    let status = rig.status();
    let error = status["datapath"][0]["error"].as_str().unwrap_or_default();
    assert!(error.contains(expected_error), "{status}");
    let output = rig.status_command().output().unwrap();
    assert_eq!(output.status.code(), Some(EXIT_FAULT));
}

#[test]
fn steering_and_mirroring_continue_if_no_program_can_be_attached() {
    let rig = Rig::with_udns(1);
    // First, `--bpffs` names a regular file, so nothing can be pinned.
    let file = rig.lab.directory().join("no-bpffs");
    fs::write(&file, "").unwrap();
    let file = file.display().to_string();
    let flags = [&STEER[..], &["--bpffs", &file]].concat();
    let mut agent = rig.lab.agent(&flags).unwrap();
    assert_steers_without_datapath(&rig, "172.18.7.1", "bpffs");
    assert!(agent.terminate(TIMEOUT).unwrap().success());

    // Second, the agent has no capabilities either.
    let mut agent = rig.lab.agent_with_capabilities(&[], &flags).unwrap();
    assert_steers_without_datapath(&rig, "172.18.7.2", "CAP_BPF");
    let warnings = agent
        .log()
        .matches("cannot attach the eBPF program; continuing")
        .count();
    assert_eq!(warnings, 1, "{}", agent.log());
    assert!(agent.terminate(TIMEOUT).unwrap().success());
}

#[test]
fn chart_capabilities_suffice_and_only_datapath_needs_them() {
    let mut capabilities = Pod::steering().capabilities();
    let rig = Rig::with_udns(1);
    let pins = rig.bpffs().display().to_string();
    let flags = [&STEER[..], &["--bpffs", &pins]].concat();

    // Withhold each capability in turn, except NET_RAW, which only `why` needs to send probes.
    for (index, missing) in capabilities
        .iter()
        .filter(|capability| *capability != "net_raw")
        .enumerate()
    {
        let others: Vec<String> = capabilities
            .iter()
            .filter(|capability| *capability != missing)
            .cloned()
            .collect();
        let mut agent = rig.lab.agent_with_capabilities(&others, &flags).unwrap();
        assert_steers_without_datapath(&rig, &format!("172.18.7.{index}"), "CAP_BPF");
        assert!(agent.terminate(TIMEOUT).unwrap().success());
    }

    let mut agent = rig
        .lab
        .agent_with_capabilities(&capabilities, &flags)
        .unwrap();
    wait_for_steering_and_mirroring(&rig, "172.18.7.8");
    rig.wait_until_status("the datapath to be attached", |status| {
        status["datapath"][0]["mode"].is_string()
    });
    assert!(agent.terminate(TIMEOUT).unwrap().success());

    // Simulate Open vSwitch running as a dedicated user.
    let remote = rig.lab.ovs_remote();
    let socket = remote.strip_prefix("unix:").unwrap();
    let nobody = 65_534;
    chown(socket, Some(nobody), Some(nobody)).unwrap();
    let short_timeout = [&flags[..], &["--startup-timeout", "1"]].concat();
    let mut agent = rig
        .lab
        .agent_with_capabilities(&capabilities, &short_timeout)
        .unwrap();
    assert!(!agent.wait(TIMEOUT).unwrap().success());
    assert!(agent.log().contains("CAP_DAC_OVERRIDE"), "{}", agent.log());

    capabilities.push("dac_override".to_owned());
    let _agent = rig
        .lab
        .agent_with_capabilities(&capabilities, &flags)
        .unwrap();
    wait_for_steering_and_mirroring(&rig, "172.18.7.9");
}

#[test]
fn datapath_attaches_once_foreign_xdp_program_is_removed() {
    let rig = Rig::with_udns(1);
    let uplink = rig.lab.uplink();
    // A program pinned in another directory looks foreign to the agent.
    let foreign = rig.bpffs().join("theirs");
    fs::create_dir(&foreign).unwrap();
    let foreign = foreign.display().to_string();
    let run = |arguments: &[&str]| {
        let mut command = rig.lab.neighsteer(arguments).unwrap();
        let output = command.args(["--bpffs", &foreign]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run(&["attach", &uplink, "--hook", "xdp"]);
    let flags = ["--datapath", "xdp", "--check-interval", "1"];
    let _agent = rig.agent(&[&STEER[..], &flags].concat());
    assert_steers_without_datapath(&rig, "172.18.7.1", "another XDP program");
    run(&["detach", &uplink]);
    rig.wait_until_status("the datapath to be attached", |status| {
        status["datapath"][0]["mode"].is_string()
    });
}

/// A small tmpfs that is mounted on the state directory.
struct SmallTmpfs {
    path: PathBuf,
}

impl SmallTmpfs {
    fn mount(rig: &Rig, options: &str) -> Self {
        let path = rig.lab.state_directory();
        fs::create_dir(&path).unwrap();
        let kind = Some("tmpfs");
        mount(kind, &path, kind, MsFlags::empty(), Some(options)).unwrap();
        Self { path }
    }

    /// Uses up all free space, and returns the file that occupies it.
    fn fill(&self) -> PathBuf {
        let filler = self.path.join("filler");
        let error = fs::write(&filler, vec![0; 1 << 20]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        filler
    }
}

impl Drop for SmallTmpfs {
    fn drop(&mut self) {
        umount2(&self.path, MntFlags::MNT_DETACH).unwrap();
    }
}

#[test]
fn full_file_system_delays_steering_but_not_mirroring() {
    let rig = Rig::with_udns(1);
    let tmpfs = SmallTmpfs::mount(&rig, "size=64k");
    let filler = tmpfs.fill();
    let mut agent = rig.agent(&[&STEER[..], &["--check-interval", "1"]].concat());
    rig.wait_until_status("the error about the full file system", |status| {
        let Some(bridges) = status["steering"].as_array() else {
            return false;
        };
        bridges
            .iter()
            .filter_map(|bridge| bridge["last_error"].as_str())
            .any(|error| error.contains("No space left"))
    });
    rig.make_source_learn_next_hop("172.18.7.7");
    rig.wait_for_bindings_on_networks("172.18.7.7".parse().unwrap(), &[0, 1]);
    // The agent must not modify the bridge unless it can record the change in its state file.
    assert!(!rig.lab.has_static_fdb_entry().unwrap());

    fs::remove_file(filler).unwrap();
    wait_for_steering_and_mirroring(&rig, "172.18.7.8");
    assert!(agent.terminate(TIMEOUT).unwrap().success());
}

#[test]
fn agent_waits_for_space_for_lock_file_and_logs_once() {
    let rig = Rig::with_udns(1);
    // The root directory uses the only inode.
    let tmpfs = SmallTmpfs::mount(&rig, "nr_inodes=1");
    let mut agent = rig.agent(&STEER);
    agent
        .wait_for_log("will start once there is free space", TIMEOUT)
        .unwrap();

    let remount_with = |inodes: &str| {
        let kind = Some("tmpfs");
        mount(kind, &tmpfs.path, kind, MsFlags::MS_REMOUNT, Some(inodes)).unwrap();
    };
    // Add an inode for the lock file, but none for the socket.
    remount_with("nr_inodes=2");
    let message = "will not work until there is free space";
    agent.wait_for_log(message, TIMEOUT).unwrap();

    remount_with("nr_inodes=100");
    wait_for_steering_and_mirroring(&rig, "172.18.7.7");
    assert_eq!(agent.log().matches(message).count(), 1);
    assert_eq!(
        agent
            .log()
            .matches("will start once there is free space")
            .count(),
        1
    );
    assert!(agent.terminate(TIMEOUT).unwrap().success());
}

#[test]
fn corrupt_state_file_is_backed_up_and_agent_starts() {
    let rig = Rig::with_udns(1);
    let state = rig.lab.state_directory().join("state.json");
    let backup = state.with_extension("json.damaged");
    let mut agent = rig.steering_agent();
    assert!(agent.terminate(TIMEOUT).unwrap().success());
    let text = fs::read(&state).unwrap();
    let truncated = &text[..text.len() / 2];
    let invalid_utf8 = [0, 159, 146, 150];
    for damaged in [truncated, b"[\"other\"]", &invalid_utf8] {
        fs::write(&state, damaged).unwrap();
        let mut agent = rig.steering_agent();
        let warnings = agent.log().matches("damaged state file").count();
        assert_eq!(warnings, 1, "{}", agent.log());
        assert!(
            agent.log().contains("treated as another program's"),
            "{}",
            agent.log()
        );
        assert_eq!(fs::read(&backup).unwrap(), damaged);
        assert!(agent.terminate(TIMEOUT).unwrap().success());
    }

    // A directory in place of the file also counts as damage.
    drop(fs::remove_file(&state));
    fs::create_dir(&state).unwrap();
    let _agent = rig.steering_agent();
    assert!(backup.is_dir() && !state.is_dir());
}

#[test]
fn pause_works_on_full_file_system() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    // While OVN-Kubernetes has flows on the bridge, `pause` keeps the static FDB entry for it.
    rig.remove_ovnkube_flows();
    let tmpfs = SmallTmpfs::mount(&rig, "size=64k");
    let mut agent = rig.steering_agent();
    let filler = tmpfs.fill();
    let pause = || rig.query(&["pause"]).output().unwrap();
    let paused = pause();
    assert!(paused.status.success(), "{paused:?}");

    let stderr = String::from_utf8_lossy(&paused.stderr);
    assert!(
        stderr.contains("is lost when the agent restarts"),
        "{stderr}"
    );
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert!(!rig.lab.has_static_fdb_entry().unwrap());

    // Once there is space, the next `pause` saves the paused state.
    fs::remove_file(filler).unwrap();
    let again = pause();
    assert!(
        again.status.success() && again.stderr.is_empty(),
        "{again:?}"
    );
    assert!(agent.terminate(TIMEOUT).unwrap().success());
    let _agent = rig.agent(&STEER);
    let is_paused = rig.wait_for_status("a status response", |status| status["paused"].as_bool());
    assert!(is_paused);
}

#[test]
fn cleanup_removes_flows_even_if_state_cannot_be_saved() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    let tmpfs = SmallTmpfs::mount(&rig, "size=64k");
    rig.steering_agent_with(&STEER_PERMANENTLY).kill().unwrap();
    assert_ne!(rig.our_flows(), Vec::<String>::new());
    let file = rig.lab.state_directory().join("state.json");
    // Record a bridge that no longer exists, so that `cleanup` has to rewrite the state file.
    let state = serde_json::json!({ "format": 2, "bridges": { "br-gone": {
        "no_flood_set": ["patch-x"], "no_flood_cleared": [], "static_fdb": []
    }}});
    fs::write(file, state.to_string()).unwrap();
    tmpfs.fill();
    let cleanup_output = rig.run(&["cleanup"]);
    assert_eq!(
        cleanup_output.status.code(),
        Some(EXIT_ERROR),
        "{cleanup_output:?}"
    );
    assert_eq!(rig.our_flows(), Vec::<String>::new());
}

#[test]
fn agent_waits_for_missing_database_socket() {
    let mut rig = Rig::with_udns(1);
    for daemon in [Daemon::Northbound, Daemon::Southbound] {
        rig.lab.kill_daemon(daemon).unwrap();
        let remote = match daemon {
            Daemon::Northbound => rig.lab.northbound_remote(),
            _ => rig.lab.southbound_remote(),
        };
        let socket = remote.strip_prefix("unix:").unwrap();
        drop(fs::remove_file(socket));
        assert!(!Path::new(socket).exists());
        let mut agent = rig.agent(&STEER);
        agent.wait_for_log(DATABASE_WAIT_WARNING, TIMEOUT).unwrap();
        let status = rig.status_command().output().unwrap();
        assert_eq!(status.status.code(), Some(EXIT_ERROR));
        let stderr = String::from_utf8_lossy(&status.stderr);
        assert!(stderr.contains("waiting for a database"), "{stderr}");

        rig.lab.start_daemon(daemon).unwrap();
        rig.wait_until_status("the mirror to sync", |status| {
            status["mirror"]["br-ex"]["synced"] == true
        });
        assert_eq!(agent.log().matches(DATABASE_WAIT_WARNING).count(), 1);
        assert!(agent.terminate(TIMEOUT).unwrap().success());
    }
}

#[test]
fn agent_exits_on_sigterm_while_waiting_for_database() {
    let rig = Rig::with_udns(1);

    let state = rig.lab.state_directory().display().to_string();
    let missing_socket = ["--ovs-db", "unix:/nonexistent/db.sock"];
    let mut command = rig.lab.neighsteer(&["agent"]).unwrap();
    let log = rig.lab.directory().join("waiting.log");
    command
        .args(["--startup-timeout", "3600", "--state-dir", &state])
        .args(missing_socket);
    command.stdout(File::create(&log).unwrap());
    command.stderr(File::options().append(true).open(&log).unwrap());
    let mut agent = command.spawn().unwrap();

    let check_log = || match fs::read_to_string(&log).unwrap() {
        text if text.contains(DATABASE_WAIT_WARNING) => Ok(()),
        text => Err(text),
    };
    let wait_result = wait_until(TIMEOUT, "the agent to wait", check_log);
    let pid = nix::unistd::Pid::from_raw(agent.id().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    assert!(agent.wait().unwrap().success());
    wait_result.unwrap();
}

#[test]
fn unprivileged_directory_locks_do_not_block_startup() {
    let rig = Rig::with_udns(1);
    let state = rig.lab.state_directory();
    fs::create_dir(&state).unwrap();
    // Any user who can read a directory can lock it, so the agent must not depend on these locks.
    let locked_dirs = [&state, rig.lab.directory()].map(|path| File::open(path).unwrap());
    for file in &locked_dirs {
        file.try_lock().unwrap();
    }
    let _agent = rig.agent(&STEER);
    wait_for_steering_and_mirroring(&rig, "172.18.7.7");
}

#[test]
fn ovn_sockets_are_discovered_in_ovs_run_directory() {
    let rig = Rig::with_udns(1);
    // Points a remote at OVN's default directory, where its socket does not exist.
    let default_remote = |remote: String| {
        let name = Path::new(&remote).file_name().unwrap().to_owned();
        let path = Path::new("/var/run/ovn").join(name);
        assert!(!path.exists());
        format!("unix:{}", path.display())
    };

    let southbound = default_remote(rig.lab.southbound_remote());
    let remote = format!("external_ids:ovn-remote={southbound}");
    rig.lab
        .vsctl(["set", "Open_vSwitch", ".", &remote])
        .unwrap();
    let bindings_command = |arguments: &[&str]| {
        let mut command = rig.lab.neighsteer(&["bindings"]).unwrap();
        command
            .args(arguments)
            .args(["--ovs-db", &rig.lab.ovs_remote()])
            .args(["--ovn-nb", &default_remote(rig.lab.northbound_remote())])
            .args(["--ovs-rundir", &rig.lab.directory().display().to_string()]);
        command
    };

    let output = bindings_command(&["--output", "json"]).output().unwrap();
    assert_ne!(output.status.code(), Some(EXIT_ERROR), "{output:?}");
    // `--watch` connects in the same way as the agent.
    let mut watcher = bindings_command(&["--watch"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    let output = watcher.stdout.take().unwrap();
    // Dropping the reader closes the pipe, which makes the watcher exit.
    BufReader::new(output).read_line(&mut line).unwrap();
    assert!(watcher.wait().unwrap().success());
    assert!(line.contains("br-ex source:"), "{line}");
}
