//! Runs a private Open vSwitch instance for tests. It uses the real daemons with dummy devices, so
//! it needs neither root nor network access.

use std::{
    io,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use tempfile::TempDir;

use crate::{
    lab::{schema::Schema, wait_until},
    vm,
};

/// Timeout for a daemon to start or exit.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The flags that replace the system's devices with dummies.
const DUMMY_FLAGS: [&str; 2] = ["--enable-dummy=override", "--disable-system"];

/// An ovsdb-server and ovs-vswitchd pair running in a temporary directory. Both are killed on drop.
#[derive(Debug)]
pub struct DummySwitch {
    directory: TempDir,
    /// ovs-vswitchd flags that select dummy or system devices.
    device_flags: &'static [&'static str],
    ovsdb_server: Child,
    vswitchd: Option<Child>,
}

/// An error from starting or controlling the switch.
#[derive(Debug, thiserror::Error)]
pub enum DummySwitchError {
    /// A program could not be started.
    #[error("cannot run {program}")]
    Program {
        /// The program.
        program: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A program failed.
    #[error("{command} failed ({status}): {message}")]
    Failed {
        /// The command line.
        command: String,
        /// The exit status.
        status: std::process::ExitStatus,
        /// The error output.
        message: String,
    },
    /// A daemon did not become ready in time.
    #[error("nothing is listening on {socket} after {TIMEOUT:?}")]
    NotReady {
        /// The socket.
        socket: PathBuf,
    },
    /// The temporary directory could not be created.
    #[error("cannot create a temporary directory")]
    Directory(#[from] io::Error),
}

impl DummySwitch {
    /// Starts both daemons.
    ///
    /// # Errors
    /// If Open vSwitch is not installed or does not start.
    pub fn start() -> Result<Self, DummySwitchError> {
        Self::start_with(&DUMMY_FLAGS, &[])
    }

    /// Starts both daemons with real system devices, applying `settings` to the Open_vSwitch table.
    pub(crate) fn start_on_system(settings: &[&str]) -> Result<Self, DummySwitchError> {
        Self::start_with(&[], settings)
    }

    /// `settings` are `ovs-vsctl set` arguments for the `Open_vSwitch` table.
    fn start_with(
        device_flags: &'static [&'static str],
        settings: &[&str],
    ) -> Result<Self, DummySwitchError> {
        let directory = tempfile::Builder::new().prefix("ovs-").tempdir()?;
        let database = directory.path().join("conf.db");
        run(Command::new("ovsdb-tool")
            .arg("create")
            .args([database.as_path(), Schema::OpenVswitch.as_ref()]))?;
        let socket = directory.path().join("db.sock");
        let ovsdb_server = spawn_daemon(
            directory.path(),
            Command::new("ovsdb-server")
                .arg(format!("--remote=punix:{}", socket.display()))
                .arg(database),
            "ovsdb-server",
        )?;
        let mut switch = Self {
            directory,
            device_flags,
            ovsdb_server,
            vswitchd: None,
        };
        wait_for_socket(&socket)?;
        switch.vsctl(&["--no-wait", "init"])?;
        if !settings.is_empty() {
            let set = ["--no-wait", "set", "Open_vSwitch", "."];
            switch.vsctl(&[&set, settings].concat())?;
        }
        switch.start_vswitchd()?;
        Ok(switch)
    }

    /// Starts a switch that parses two VLAN tags, as ovn-controller configures it. If Open vSwitch
    /// is not installed, reports the test as skipped and returns `None`.
    ///
    /// # Errors
    /// If Open vSwitch is installed but fails to start.
    pub fn start_or_skip() -> Result<Option<Self>, DummySwitchError> {
        let switch = match Self::start() {
            Err(DummySwitchError::Program { program, source })
                if source.kind() == io::ErrorKind::NotFound =>
            {
                crate::skip::skip(format_args!("{program} is not installed"));
                return Ok(None);
            }
            result => result?,
        };
        // A limit of 0 means as many tags as Open vSwitch supports.
        switch.vsctl(&["set", "Open_vSwitch", ".", "other_config:vlan-limit=0"])?;
        Ok(Some(switch))
    }

    /// Returns the ovs-vswitchd run directory.
    #[must_use]
    pub fn run_directory(&self) -> &Path {
        self.directory.path()
    }

    /// Starts ovs-vswitchd and waits until its control socket accepts connections.
    ///
    /// # Errors
    /// If it does not start.
    pub fn start_vswitchd(&mut self) -> Result<(), DummySwitchError> {
        let vswitchd = spawn_daemon(
            self.directory.path(),
            Command::new("ovs-vswitchd")
                .args(self.device_flags)
                .arg(self.remote()),
            "ovs-vswitchd",
        )?;
        let control_socket = format!("ovs-vswitchd.{}.ctl", vswitchd.id());
        self.vswitchd = Some(vswitchd);
        wait_for_socket(&self.directory.path().join(control_socket))
    }

    /// Kills ovs-vswitchd to simulate a crash, leaving stale sockets behind.
    pub fn kill_vswitchd(&mut self) {
        if let Some(mut vswitchd) = self.vswitchd.take() {
            kill_and_wait(&mut vswitchd);
        }
    }

    /// Adds a standalone (MAC-learning) bridge with the given MAC.
    ///
    /// # Errors
    /// If ovs-vsctl fails.
    pub fn add_bridge(&self, bridge: &str, mac: &str) -> Result<(), DummySwitchError> {
        let mac_setting = format!("other_config:hwaddr=\"{mac}\"");
        let fail_mode = "fail_mode=standalone";
        self.vsctl(&[
            "add-br",
            bridge,
            "--",
            "set",
            "bridge",
            bridge,
            fail_mode,
            "datapath_type=dummy",
            &mac_setting,
        ])?;
        Ok(())
    }

    /// Adds dummy ports with the given names and port numbers.
    ///
    /// # Errors
    /// If ovs-vsctl fails.
    pub fn add_ports(&self, bridge: &str, ports: &[(&str, u16)]) -> Result<(), DummySwitchError> {
        let mut arguments: Vec<String> = Vec::new();
        for (name, ofport) in ports {
            let add_port = ["--", "add-port", bridge, name];
            let set_interface = ["--", "set", "interface", name, "type=dummy"];
            arguments.extend(add_port.map(str::to_owned));
            arguments.extend(set_interface.map(str::to_owned));
            arguments.push(format!("ofport_request={ofport}"));
        }
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.vsctl(&arguments)?;
        Ok(())
    }

    /// Runs ovs-vsctl, which waits until ovs-vswitchd has applied the change.
    ///
    /// # Errors
    /// If it fails.
    pub fn vsctl(&self, arguments: &[&str]) -> Result<String, DummySwitchError> {
        let mut command = Command::new("ovs-vsctl");
        command
            .arg(format!("--db={}", self.remote()))
            .arg(format!("--timeout={}", vm::scaled(TIMEOUT).as_secs()))
            .args(arguments);
        run(&mut command)
    }

    /// Runs `ovs-ofctl OPTIONS BRIDGE ARGUMENTS`. `options` must include the subcommand.
    ///
    /// # Errors
    /// If it fails.
    pub fn ofctl(
        &self,
        options: &[&str],
        bridge: &str,
        arguments: &[&str],
    ) -> Result<String, DummySwitchError> {
        let socket = self.directory.path().join(format!("{bridge}.mgmt"));
        let mut command = Command::new("ovs-ofctl");
        command
            .args(options)
            .arg(format!("unix:{}", socket.display()))
            .args(arguments);
        run(&mut command)
    }

    fn remote(&self) -> String {
        format!("unix:{}", self.directory.path().join("db.sock").display())
    }
}

impl Drop for DummySwitch {
    fn drop(&mut self) {
        self.kill_vswitchd();
        kill_and_wait(&mut self.ovsdb_server);
    }
}

/// Spawns a daemon with its log file and all runtime state in `directory`.
fn spawn_daemon(
    directory: &Path,
    command: &mut Command,
    name: &str,
) -> Result<Child, DummySwitchError> {
    let file = |extension: &str| directory.join(format!("{name}.{extension}"));
    command
        .arg(format!("--pidfile={}", file("pid").display()))
        .arg(format!("--log-file={}", file("log").display()))
        .arg("-vconsole:off")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    for variable in ["OVS_RUNDIR", "OVS_LOGDIR", "OVS_DBDIR", "OVS_SYSCONFDIR"] {
        command.env(variable, directory);
    }
    command.spawn().map_err(|source| DummySwitchError::Program {
        program: name.to_owned(),
        source,
    })
}

fn run(command: &mut Command) -> Result<String, DummySwitchError> {
    let Output {
        status,
        stdout,
        stderr,
    } = match command.output() {
        Ok(output) => output,
        Err(source) => {
            return Err(DummySwitchError::Program {
                program: command_line(command),
                source,
            });
        }
    };
    if status.success() {
        return Ok(String::from_utf8_lossy(&stdout).into_owned());
    }
    Err(DummySwitchError::Failed {
        command: command_line(command),
        status,
        message: String::from_utf8_lossy(&stderr).trim().to_owned(),
    })
}

fn command_line(command: &Command) -> String {
    std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| word.to_string_lossy().into_owned())
        .collect::<Vec<_>>()
        .join(" ")
}

fn wait_for_socket(socket: &Path) -> Result<(), DummySwitchError> {
    wait_until(TIMEOUT, "a daemon to accept connections", || {
        UnixStream::connect(socket).map(drop)
    })
    .map_err(|_| DummySwitchError::NotReady {
        socket: socket.to_owned(),
    })
}

fn kill_and_wait(child: &mut Child) {
    // The process may have exited already, so errors are ignored.
    let _ = child.kill();
    let _ = child.wait();
}
