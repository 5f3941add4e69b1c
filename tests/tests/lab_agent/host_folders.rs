//! The chart's pods on a host that lacks one of the mounted folders, and the pod that uninstalls neighsteer.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use neighsteer_tests::{
    chart::Pod,
    lab::{AgentProcess, Daemon, binary},
};

use crate::{
    rig::{FLOWS, Rig, STEER, TIMEOUT, wait_for_steering_and_mirroring},
    starts::assert_steers_without_datapath,
};

/// A script that simulates a pod's mounts: `sh -c POD_SCRIPT sh [PATH FOLDER]… -- COMMAND`.
/// An empty FOLDER gives an empty read-only mount. The machine's own /run is hidden.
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

/// Returns a separate folder with links to the Open vSwitch sockets, which a test can remove.
fn run_directory(rig: &Rig) -> PathBuf {
    let folder = rig.lab.directory().join("run");
    if !folder.exists() {
        fs::create_dir(&folder).unwrap();
        for entry in fs::read_dir(rig.lab.directory()).unwrap() {
            let entry = entry.unwrap();
            symlink(entry.path(), folder.join(entry.file_name())).unwrap();
        }
    }
    folder
}

/// Starts an agent in a pod that lacks a folder of the host.
fn agent_without(rig: &Rig, missing: &str, flags: &[&str]) -> AgentProcess {
    let arguments = [&["agent"], &STEER[..], flags].concat();
    in_pod(rig, &Pod::steering(), missing, &arguments)
}

/// Starts `neighsteer` with the mounts and capabilities of `pod`, without the host folder `missing`.
fn in_pod(rig: &Rig, pod: &Pod, missing: &str, arguments: &[&str]) -> AgentProcess {
    let switch = run_directory(rig);
    let state = rig.lab.state_directory();
    let mut command = rig.lab.node_netns().command("unshare");
    command.args(["--mount", "sh", "-euc", POD_SCRIPT, "sh"]);
    for (folder, mount_point) in pod.host_folders() {
        let lab_folder = match folder {
            _ if folder == missing => Path::new(""),
            "/var/run/openvswitch" => &*switch,
            "/sys/fs/bpf" => rig.bpffs(),
            "/run/neighsteer" => &state,
            _ => panic!("no test case for the host folder {folder}"),
        };
        command.arg(mount_point).arg(lab_folder);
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
fn without_a_folder_of_the_host_an_agent_says_which_and_leaves_nothing_half_done() {
    let rig = Rig::unmanaged(1, &[]);
    fs::create_dir(rig.lab.state_directory()).unwrap();
    let pod = Pod::steering();
    let folders: BTreeSet<&str> = pod
        .host_folders()
        .into_iter()
        .map(|folder| folder.0)
        .collect();

    for folder in folders {
        if folder == "/sys/fs/bpf" {
            let mut agent = agent_without(&rig, folder, &[]);
            assert_steers_without_datapath(&rig, "172.18.7.1", "mount bpffs on /sys/fs/bpf");
            assert!(agent.terminate(TIMEOUT).unwrap().success());
            assert!(rig.run(&["cleanup"]).status.success());
            continue;
        }
        let mut agent = agent_without(&rig, folder, &["--startup-timeout", "1"]);
        assert!(!agent.wait(TIMEOUT).unwrap().success());
        let log = agent.log();
        let last = log.lines().last().unwrap_or_default();
        assert!(last.contains(folder), "{log}");
        assert_eq!(rig.our_flows(), Vec::<String>::new());
        assert_eq!(fs::read_dir(rig.bpffs()).unwrap().count(), 0);
    }

    let mut agent = agent_without(&rig, "none", &["--check-interval", "1"]);
    wait_for_steering_and_mirroring(&rig, "172.18.7.2");
    rig.wait_until_status("the datapath", |status| {
        status["datapath"][0]["mode"].is_string()
    });

    // A bind mount keeps the removed folder. Only a new container sees its replacement, so the agent exits.
    fs::remove_dir_all(run_directory(&rig)).unwrap();
    assert!(!agent.wait(TIMEOUT).unwrap().success());
    let log = agent.log();
    assert!(log.contains("has removed /var/run/openvswitch"), "{log}");
    assert_eq!(rig.our_flows().len(), FLOWS);
}

#[test]
fn the_uninstall_pod_removes_all_state_of_a_steering_agent() {
    let rig = Rig::unmanaged(1, &[]);
    // OVN-Kubernetes would need the static FDB entry too.
    rig.remove_manager();
    let mut agent = rig.steering_agent();
    let has_entry = || {
        let entries = rig.lab.appctl(Daemon::Vswitchd, &["fdb/show", "br-ex"]);
        entries.unwrap().contains("static")
    };
    assert!(has_entry());
    assert!(agent.terminate(TIMEOUT).unwrap().success());

    let pod = Pod::for_removal();
    let file = rig.lab.directory().join("config.toml");
    fs::write(&file, pod.settings()).unwrap();
    let file = file.display().to_string();
    let start = |arguments: Vec<&str>| {
        let [command, flag, _] = arguments[..] else {
            panic!("{arguments:?}")
        };
        in_pod(&rig, &pod, "none", &[command, flag, &file])
    };

    let mut cleanup = start(pod.init_arguments());
    assert!(
        cleanup.wait(TIMEOUT).unwrap().success(),
        "{}",
        cleanup.log()
    );

    let _agent = start(pod.arguments());
    rig.wait_until_status("an agent that is ready", |status| status["settled"] == true);
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert!(!has_entry());
    assert_eq!(fs::read_dir(rig.bpffs()).unwrap().count(), 0);
}

#[test]
fn a_labs_shell_can_attach_the_program_on_a_machine_without_a_mounted_bpffs() {
    use neighsteer::datapath::{DEFAULT_BPFFS, bpffs::is_bpffs};
    use nix::{
        mount::{MntFlags, MsFlags, mount, umount2},
        sched::{CloneFlags, unshare},
    };

    let rig = Rig::start(1, &[]);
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
