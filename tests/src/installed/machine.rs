//! Boots a Debian system inside a lab node's network namespace, with systemd as PID 1.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

use crate::lab::{Lab, LabError, Result, run, wait_until};

const BOOT_SCRIPT: &str = include_str!("boot.sh");
const TIMEOUT: Duration = Duration::from_secs(60);

/// A booted Debian system. Dropping it kills all its processes.
#[derive(Debug)]
pub(super) struct Machine {
    init: Child,
    cgroup: PathBuf,
}

impl Machine {
    /// Boots the Debian root filesystem at `root`. Its contents may be modified.
    pub(super) fn boot(lab: &Lab, root: &Path) -> Result<Self> {
        let cgroup_root = cgroup2_mount_point()?;
        let cgroup = cgroup_root.join(format!("neighsteer-{}", lab.state().id));
        fs::create_dir(&cgroup).map_err(LabError::io("create", cgroup.display()))?;

        let mut command = lab.node_netns().command("sh");
        command.args(["-c", BOOT_SCRIPT, "sh"]);
        command.args([root, &cgroup, lab.directory()]);
        let init = command
            .spawn()
            .map_err(LabError::io("boot", root.display()))?;
        let machine = Self { init, cgroup };

        wait_until(TIMEOUT, "systemd to be up", || {
            // The state is `degraded` if the kernel has no modules to load.
            machine
                .run("systemctl is-system-running | grep -E 'running|degraded'")
                .map_err(|error| error.to_string())
        })?;
        Ok(machine)
    }

    /// Runs a shell command in the machine.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        let procs_file = self.cgroup.join("init.scope/cgroup.procs");
        let pids =
            fs::read_to_string(&procs_file).map_err(LabError::io("read", procs_file.display()))?;
        let init_pid = pids.lines().next().unwrap_or("0");
        let mut command = Command::new("nsenter");
        command.args(["--target", init_pid, "--all", "--root", "--wd", "env", "-i"]);
        command.args(["PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive"]);
        run(command.args(["sh", "-c", line]))
    }
}

fn cgroup2_mount_point() -> Result<PathBuf> {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    for line in mounts.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        if let [_device, mount_point, "cgroup2", ..] = fields.as_slice() {
            return Ok(PathBuf::from(*mount_point));
        }
    }
    Err(LabError::Other(
        "no cgroup2 filesystem is mounted".to_owned(),
    ))
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Killing PID 1 also kills every other process in its PID namespace.
        let _ = self.init.kill();
        let _ = self.init.wait();
        let remove_cgroup = || {
            let mut find = Command::new("find");
            find.arg(&self.cgroup).args(["-depth", "-type", "d"]);
            run(find.args(["-exec", "rmdir", "{}", "+"]))
        };
        // The kernel takes a moment to empty the cgroup.
        if let Err(error) = wait_until(TIMEOUT, "the cgroup to become empty", || {
            remove_cgroup().map_err(|error| error.to_string())
        }) {
            eprintln!("warning: {error}");
        }
    }
}
