//! Tests the agent on a host laid out like OpenShift, where OVN's sockets live in a separate
//! directory and Open vSwitch runs as a dedicated user.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, symlink},
    path::PathBuf,
    process::Command,
};

use neighsteer_tests::{
    chart::Pod,
    lab::{Lab, binary},
};

use crate::{
    host_folders::POD_SCRIPT,
    rig::{Rig, STEER, TIMEOUT, eventually, wait_for_steering_and_mirroring},
};

const OVS_UID: u32 = 800;

/// A lab with directories that stand in for the host's `/var/run/openvswitch` and
/// `/var/run/ovn-ic`.
struct Host {
    rig: Rig,
    ovs_run_dir: PathBuf,
    ovn_run_dir: PathBuf,
}

impl Host {
    fn start() -> Self {
        let builder = Lab::builder().run_manager(false).switch_user(OVS_UID);
        let rig = Rig::new(builder.udns(1));
        let lab = &rig.lab;
        let dir = rig.lab.directory();
        for socket in ["db.sock", "br-ex.mgmt"] {
            assert_eq!(fs::metadata(dir.join(socket)).unwrap().uid(), OVS_UID);
        }
        let entries: Vec<_> = fs::read_dir(dir).unwrap().flatten().collect();
        let ovs_run_dir = dir.join("openvswitch");
        let ovn_run_dir = dir.join("ovn-ic");
        for dir in [&ovs_run_dir, &ovn_run_dir, &lab.state_directory()] {
            fs::create_dir(dir).unwrap();
        }
        for entry in entries {
            let link = match entry.file_name().to_str().unwrap() {
                "nb.sock" => ovn_run_dir.join("ovnnb_db.sock"),
                "sb.sock" => ovn_run_dir.join("ovnsb_db.sock"),
                name if name.starts_with("ovn-") => ovn_run_dir.join(name),
                name => ovs_run_dir.join(name),
            };
            symlink(entry.path(), link).unwrap();
        }
        // Set `ovn-remote` to the path inside OpenShift's OVN pod. The lab has no socket there, so
        // its ovn-controller gets the real path from the chassis-specific key, which overrides it.
        let chassis_remote = format!(
            "external_ids:ovn-remote-{}={}",
            lab.chassis(),
            lab.southbound_remote()
        );
        let default_remote = "external_ids:ovn-remote=unix:/var/run/ovn/ovnsb_db.sock";
        lab.vsctl(["set", "Open_vSwitch", ".", &chassis_remote, default_remote])
            .unwrap();
        Self {
            rig,
            ovs_run_dir,
            ovn_run_dir,
        }
    }

    /// Builds a `neighsteer` command without socket flags. `mounts` lists
    /// `(host directory, mount point)` pairs.
    fn neighsteer(&self, mounts: &[(&str, &str)], capabilities: &[String]) -> Command {
        let mut command = self.rig.lab.node_netns().command("unshare");
        command.args(["--mount", "sh", "-euc", POD_SCRIPT, "sh"]);
        for (dir, mount_point) in mounts {
            command.arg(mount_point).arg(match *dir {
                "/var/run/openvswitch" => self.ovs_run_dir.clone(),
                "/var/run/ovn-ic" => self.ovn_run_dir.clone(),
                "/sys/fs/bpf" => self.rig.bpffs().to_owned(),
                "/run/neighsteer" => self.rig.lab.state_directory(),
                _ => panic!("unexpected host directory {dir}"),
            });
        }
        command
            .args(["--", "setpriv", "--inh-caps=-all"])
            .arg(format!("--bounding-set=-all,+{}", capabilities.join(",+")))
            .arg(binary().unwrap());
        command
    }

    /// Asserts that the agent steers and attaches its eBPF program, and that `doctor`, `audit` and
    /// `why` succeed.
    fn assert_agent_works(&self, mounts: &[(&str, &str)], capabilities: &[String]) {
        let mut agent = self.neighsteer(mounts, capabilities);
        agent.arg("agent").args(STEER);
        let agent = self.rig.lab.start_agent(agent).unwrap();
        wait_for_steering_and_mirroring(&self.rig, "172.18.7.1");
        self.rig
            .wait_until_status("the eBPF program to be attached", |status| {
                status["datapath"][0]["mode"].is_string()
            });
        // Each database socket exists at only one of the candidate paths. The agent must not wait
        // for the others.
        assert!(!agent.log().contains("waiting up to"), "{}", agent.log());
        let doctor = [&["doctor"], &STEER[..]].concat();
        for arguments in [&doctor[..], &["audit"], &["why", "tenant-1", "172.18.0.1"]] {
            eventually(format_args!("{arguments:?} to pass"), || {
                let mut command = self.neighsteer(mounts, capabilities);
                let output = command.args(arguments).output().unwrap();
                if output.status.success() {
                    Ok(())
                } else {
                    Err(format!("{output:?}"))
                }
            });
        }
    }
}

#[test]
fn openshift_pod_steers_and_requires_dac_override() {
    let host = Host::start();
    let pod = Pod::on_openshift();
    let mounts = pod.host_folders();
    // The chart's default capabilities cannot open another user's sockets.
    let mut agent = host.neighsteer(&mounts, &Pod::steering().capabilities());
    agent.arg("agent");
    let mut agent = host.rig.lab.start_agent(agent).unwrap();
    assert!(!agent.wait(TIMEOUT).unwrap().success());
    assert!(agent.log().contains("CAP_DAC_OVERRIDE"), "{}", agent.log());
    host.assert_agent_works(&mounts, &pod.capabilities());
}

#[test]
fn ovn_ic_sockets_are_discovered_when_running_on_host() {
    let host = Host::start();
    let pod = Pod::on_openshift();
    // Mount each directory at its host path, as a process outside a pod sees it.
    let mounts: Vec<_> = pod
        .host_folders()
        .into_iter()
        .map(|(dir, _)| (dir, dir))
        .collect();
    host.assert_agent_works(&mounts, &pod.capabilities());
}
