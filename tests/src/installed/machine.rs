//! A Debian with systemd as its first process, in a lab's node.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

use crate::lab::{Lab, LabError, Result, run, wait_until};

const BOOT: &str = include_str!("boot.sh");
const TIMEOUT: Duration = Duration::from_secs(60);

/// The machine; dropping it ends all that runs in it.
#[derive(Debug)]
pub(super) struct Machine {
    init: Child,
    group: PathBuf,
}

impl Machine {
    /// Boots the Debian in `root`, which may be changed.
    pub(super) fn boot(lab: &Lab, root: &Path) -> Result<Self> {
        let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
        let groups = mounts.lines().find_map(|line| {
            let mut words = line.split(' ').skip(1);
            let place = words.next()?;
            if words.next()? == "cgroup2" {
                Some(place)
            } else {
                None
            }
        });
        let groups = groups.ok_or_else(|| LabError::Choice("no cgroup2 is mounted".to_owned()))?;
        let group = Path::new(groups).join(format!("neighsteer-{}", lab.state().id));
        fs::create_dir(&group).map_err(LabError::io("make", group.display()))?;
        let mut command = lab.node_netns().command("sh");
        command.args(["-c", BOOT, "sh"]);
        command.args([root, &group, lab.directory()]);
        let init = command
            .spawn()
            .map_err(LabError::io("boot", root.display()))?;
        let machine = Self { init, group };
        wait_until(TIMEOUT, "systemd to be up", || {
            // Degraded is one whose kernel has no modules to load.
            let said = machine.run("systemctl is-system-running | grep -E 'running|degraded'");
            said.map_err(|error| error.to_string())
        })?;
        Ok(machine)
    }

    /// Runs a line of shell in it.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        let first = self.group.join("init.scope/cgroup.procs");
        let first = fs::read_to_string(&first).map_err(LabError::io("read", first.display()))?;
        let first = first.lines().next().unwrap_or("0");
        let mut command = Command::new("nsenter");
        command.args(["--target", first, "--all", "--root", "--wd", "env", "-i"]);
        command.args(["PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive"]);
        run(command.args(["sh", "-c", line]))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // With the first process of a PID namespace all others end.
        let _ended = self.init.kill();
        let _ended = self.init.wait();
        let remove = || {
            let mut remove = Command::new("find");
            remove.arg(&self.group).args(["-depth", "-type", "d"]);
            run(remove.args(["-exec", "rmdir", "{}", "+"]))
        };
        // The kernel takes a moment to empty it.
        if let Err(error) = wait_until(TIMEOUT, "an empty cgroup", || {
            remove().map_err(|error| error.to_string())
        }) {
            eprintln!("warning: {error}");
        }
    }
}
