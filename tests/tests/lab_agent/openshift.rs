//! OpenShift's layout: OVN's sockets in a folder of their own, and Open vSwitch as a user of its own.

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

const SWITCH_USER: u32 = 800;

/// A lab, and the folders that simulate the host's `/var/run/openvswitch` and `/var/run/ovn-ic`.
struct Host {
    rig: Rig,
    switch: PathBuf,
    ovn: PathBuf,
}

impl Host {
    fn start() -> Self {
        let builder = Lab::builder().manager(false).switch_user(SWITCH_USER);
        let rig = Rig::build(builder, 1, &[]);
        let lab = &rig.lab;
        let folder = rig.lab.directory();
        for socket in ["db.sock", "br-ex.mgmt"] {
            assert_eq!(
                fs::metadata(folder.join(socket)).unwrap().uid(),
                SWITCH_USER
            );
        }
        let entries: Vec<_> = fs::read_dir(folder).unwrap().flatten().collect();
        let switch = folder.join("openvswitch");
        let ovn = folder.join("ovn-ic");
        for folder in [&switch, &ovn, &lab.state_directory()] {
            fs::create_dir(folder).unwrap();
        }
        for entry in entries {
            let link = match entry.file_name().to_str().unwrap() {
                "nb.sock" => ovn.join("ovnnb_db.sock"),
                "sb.sock" => ovn.join("ovnsb_db.sock"),
                name if name.starts_with("ovn-") => ovn.join(name),
                name => switch.join(name),
            };
            symlink(entry.path(), link).unwrap();
        }
        // The chassis-specific key keeps the lab's ovn-controller on the real socket path.
        let chassis_remote = format!(
            "external_ids:ovn-remote-{}={}",
            lab.chassis(),
            lab.southbound_remote()
        );
        let default_remote = "external_ids:ovn-remote=unix:/var/run/ovn/ovnsb_db.sock";
        lab.vsctl(["set", "Open_vSwitch", ".", &chassis_remote, default_remote])
            .unwrap();
        Self { rig, switch, ovn }
    }

    /// Builds a `neighsteer` command without socket flags. `mounts` has pairs of host folder and mount point.
    fn neighsteer(&self, mounts: &[(&str, &str)], capabilities: &[String]) -> Command {
        let mut command = self.rig.lab.node_netns().command("unshare");
        command.args(["--mount", "sh", "-euc", POD_SCRIPT, "sh"]);
        for (folder, mount_point) in mounts {
            command.arg(mount_point).arg(match *folder {
                "/var/run/openvswitch" => self.switch.clone(),
                "/var/run/ovn-ic" => self.ovn.clone(),
                "/sys/fs/bpf" => self.rig.bpffs().to_owned(),
                "/run/neighsteer" => self.rig.lab.state_directory(),
                _ => panic!("the host has no {folder}"),
            });
        }
        command
            .args(["--", "setpriv", "--inh-caps=-all"])
            .arg(format!("--bounding-set=-all,+{}", capabilities.join(",+")))
            .arg(binary().unwrap());
        command
    }

    /// Asserts that an agent steers and counts, and that `doctor`, `audit` and `why` pass.
    fn assert_agent_works(&self, mounts: &[(&str, &str)], capabilities: &[String]) {
        let mut agent = self.neighsteer(mounts, capabilities);
        agent.arg("agent").args(STEER);
        let agent = self.rig.lab.start_agent(agent).unwrap();
        wait_for_steering_and_mirroring(&self.rig, "172.18.7.1");
        self.rig.wait_until_status("the datapath", |status| {
            status["datapath"][0]["mode"].is_string()
        });
        // Each database is at only one of the places where the agent looks for it.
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
fn the_pod_of_the_openshift_values_steers_and_needs_the_capability_that_they_add() {
    let host = Host::start();
    let pod = Pod::on_openshift();
    let mounts = pod.host_folders();
    let mut agent = host.neighsteer(&mounts, &Pod::steering().capabilities());
    agent.arg("agent");
    let mut agent = host.rig.lab.start_agent(agent).unwrap();
    assert!(!agent.wait(TIMEOUT).unwrap().success());
    assert!(agent.log().contains("CAP_DAC_OVERRIDE"), "{}", agent.log());
    host.assert_agent_works(&mounts, &pod.capabilities());
}

#[test]
fn on_the_host_itself_the_sockets_in_ovn_ic_are_found_without_a_flag() {
    let host = Host::start();
    let pod = Pod::on_openshift();
    let folders = pod.host_folders().into_iter();
    let mounts: Vec<_> = folders.map(|(folder, _)| (folder, folder)).collect();
    host.assert_agent_works(&mounts, &pod.capabilities());
}
