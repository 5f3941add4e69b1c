//! Runs neighsteer with the mounts and capabilities from the Helm chart. Covers hosts where a
//! mounted directory is missing, as well as the uninstall pod.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use neighsteer_tests::{
    chart::Pod,
    lab::{AgentProcess, Daemon, Lab, binary},
};

use crate::{
    rig::{FLOW_COUNT, Rig, STEER, TIMEOUT, wait_for_steering_and_mirroring},
    starts::assert_steers_without_datapath,
};

/// A script that simulates a pod's mounts: `sh -c POD_SCRIPT sh [MOUNT_POINT DIR]… -- COMMAND`. If
/// DIR is the empty string, an empty read-only tmpfs is mounted instead. The real /run is hidden.
pub const POD_SCRIPT: &str = r#"
    mount -t tmpfs run /run
    while [ "$1" != -- ]; do
        mkdir -p "$1"
        if [ "$2" ]; then mount --bind "$2" "$1"; else mount -t tmpfs -o ro none "$1"; fi
        shift 2
    done
    shift
    exec "$@"
"#;

/// Returns a directory of symlinks to the Open vSwitch sockets, which a test can safely remove.
fn run_directory(rig: &Rig) -> PathBuf {
    let dir = rig.lab.directory().join("run");
    if !dir.exists() {
        fs::create_dir(&dir).unwrap();
        for entry in fs::read_dir(rig.lab.directory()).unwrap() {
            let entry = entry.unwrap();
            symlink(entry.path(), dir.join(entry.file_name())).unwrap();
        }
    }
    dir
}

/// Starts a steering agent in a pod where the host directory `missing` is unavailable.
fn start_agent_pod(rig: &Rig, missing: Option<&str>, flags: &[&str]) -> AgentProcess {
    let arguments = [&["agent"], &STEER[..], flags].concat();
    start_in_pod(rig, &Pod::steering(), missing, &arguments)
}

/// Starts `neighsteer` with the mounts and capabilities from `pod`, omitting the host directory
/// `missing`.
fn start_in_pod(rig: &Rig, pod: &Pod, missing: Option<&str>, arguments: &[&str]) -> AgentProcess {
    let ovs_run_dir = run_directory(rig);
    let state = rig.lab.state_directory();
    let mut command = rig.lab.node_netns().command("unshare");
    command.args(["--mount", "sh", "-euc", POD_SCRIPT, "sh"]);
    for (dir, mount_point) in pod.host_folders() {
        let lab_dir = match dir {
            // `POD_SCRIPT` mounts an empty, read-only tmpfs for an empty path.
            _ if Some(dir) == missing => Path::new(""),
            "/var/run/openvswitch" => &*ovs_run_dir,
            "/sys/fs/bpf" => rig.bpffs(),
            "/run/neighsteer" => &state,
            _ => panic!("no test case for the host directory {dir}"),
        };
        command.arg(mount_point).arg(lab_dir);
    }
    let granted = pod.capabilities().join(",+");
    command
        .args(["--", "setpriv", "--inh-caps=-all"])
        .arg(format!("--bounding-set=-all,+{granted}"))
        .arg(binary().unwrap())
        .args(arguments)
        .args(["--ovn-nb", "unix:/var/run/ovn/nb.sock"])
        .args(["--ovn-sb", "unix:/var/run/ovn/sb.sock"]);
    rig.lab.start_agent(command).unwrap()
}

#[test]
fn missing_host_directory_is_reported_and_leaves_no_partial_state() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    fs::create_dir(rig.lab.state_directory()).unwrap();
    let pod = Pod::steering();
    let host_dirs: BTreeSet<&str> = pod.host_folders().into_iter().map(|(dir, _)| dir).collect();

    for dir in host_dirs {
        // Only bpffs is optional: without it, the agent steers but attaches no eBPF program.
        if dir == "/sys/fs/bpf" {
            let mut agent = start_agent_pod(&rig, Some(dir), &[]);
            assert_steers_without_datapath(&rig, "172.18.7.1", "mount bpffs on /sys/fs/bpf");
            assert!(agent.terminate(TIMEOUT).unwrap().success());
            assert!(rig.run(&["cleanup"]).status.success());
            continue;
        }
        let mut agent = start_agent_pod(&rig, Some(dir), &["--startup-timeout", "1"]);
        assert!(!agent.wait(TIMEOUT).unwrap().success());
        let log = agent.log();
        let last = log.lines().last().unwrap_or_default();
        assert!(last.contains(dir), "{log}");
        assert_eq!(rig.our_flows(), Vec::<String>::new());
        assert_eq!(fs::read_dir(rig.bpffs()).unwrap().count(), 0);
    }

    let missing_dir = None;
    let mut agent = start_agent_pod(&rig, missing_dir, &["--check-interval", "1"]);
    wait_for_steering_and_mirroring(&rig, "172.18.7.2");
    rig.wait_until_status("the eBPF program to be attached", |status| {
        status["datapath"][0]["mode"].is_string()
    });

    // The bind mount still refers to the deleted directory. Only a new container would see a
    // replacement, so the agent exits.
    fs::remove_dir_all(run_directory(&rig)).unwrap();
    assert!(!agent.wait(TIMEOUT).unwrap().success());
    let log = agent.log();
    assert!(log.contains("/var/run/openvswitch was deleted"), "{log}");
    assert_eq!(rig.our_flows().len(), FLOW_COUNT);
}

#[test]
fn uninstall_pod_removes_all_steering_state() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    // `cleanup` would keep the static FDB entry if OVN-Kubernetes' flows were present.
    rig.remove_ovnkube_flows();
    let mut agent = rig.steering_agent();
    let has_static_fdb_entry = || {
        rig.lab
            .appctl(Daemon::Vswitchd, &["fdb/show", "br-ex"])
            .unwrap()
            .contains("static")
    };
    assert!(has_static_fdb_entry());
    assert!(agent.terminate(TIMEOUT).unwrap().success());

    let pod = Pod::for_removal();
    let file = rig.lab.directory().join("config.toml");
    fs::write(&file, pod.settings()).unwrap();
    let file = file.display().to_string();
    let start = |arguments: Vec<&str>| {
        let [command, config_flag, _path_in_pod] = arguments[..] else {
            panic!("expected a command, a flag and a path, but got {arguments:?}")
        };
        start_in_pod(&rig, &pod, None, &[command, config_flag, &file])
    };

    let mut cleanup = start(pod.init_arguments());
    assert!(
        cleanup.wait(TIMEOUT).unwrap().success(),
        "{}",
        cleanup.log()
    );

    let _agent = start(pod.arguments());
    rig.wait_until_status("the agent to settle", |status| status["settled"] == true);
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert!(!has_static_fdb_entry());
    assert_eq!(fs::read_dir(rig.bpffs()).unwrap().count(), 0);
}

#[test]
fn lab_shell_can_attach_program_without_mounted_bpffs() {
    use neighsteer_datapath::{bpffs::is_bpffs, pins::DEFAULT_BPFFS};
    use nix::{
        mount::{MntFlags, MsFlags, mount, umount2},
        sched::{CloneFlags, unshare},
    };

    let rig = Rig::with_udns(1);
    let attach = || {
        // Give this thread its own mount namespace.
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let none = None::<&str>;
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(none, "/", none, private, none).unwrap();
        while is_bpffs(DEFAULT_BPFFS.as_ref()) {
            umount2(DEFAULT_BPFFS, MntFlags::MNT_DETACH).unwrap();
        }
        let mut command = rig.lab.neighsteer(&["attach", &rig.lab.uplink()]).unwrap();
        command.envs(rig.lab.shell_environment()).output().unwrap()
    };
    let output = std::thread::scope(|scope| scope.spawn(attach).join().unwrap());
    assert!(output.status.success(), "{output:?}");
}
