//! A private ovsdb-server that a test can kill, pause and restart.

use std::{
    fs, io,
    net::{IpAddr, TcpListener},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use neighsteer_ovsdb::{remote::Remote, tls::TlsFiles};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;

use crate::lab::{Namespace, schema::Schema, wait_until};

/// How long a server may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The TCP port for a server that has its own network namespace.
const NAMESPACED_PORT: u16 = 6642;

/// An ovsdb-server with one database in a temporary directory. Both are removed on drop.
#[derive(Debug)]
pub struct DatabaseServer {
    directory: TempDir,
    database_file: PathBuf,
    host: IpAddr,
    port: u16,
    namespace: Option<PathBuf>,
    tls: Option<TlsFiles>,
    process: Option<Child>,
}

/// The options for starting a [`DatabaseServer`].
#[derive(Debug)]
pub struct ServerBuilder {
    schema: PathBuf,
    model: ServiceModel,
    /// The directory for the database file, if not the temporary one.
    data_directory: Option<PathBuf>,
    /// The path of a network namespace, and the address to listen on there.
    namespace: Option<(PathBuf, IpAddr)>,
    tls: Option<TlsFiles>,
}

#[derive(Debug)]
enum ServiceModel {
    Standalone,
    /// The first member of a cluster.
    FirstMember,
    /// A member that joins an existing cluster.
    Joining {
        database: String,
        peer_socket: PathBuf,
    },
}

/// How the wait for a new server ended.
enum Startup {
    Listening,
    Exited,
}

impl ServerBuilder {
    /// Makes the server the first member of a new cluster. Clustered servers keep a history of
    /// recent transactions.
    #[must_use]
    pub(crate) fn clustered(mut self) -> Self {
        self.model = ServiceModel::FirstMember;
        self
    }

    /// Joins the cluster that `member` belongs to. `database` is the name of the clustered
    /// database.
    #[must_use]
    pub(crate) fn joining(mut self, member: &DatabaseServer, database: &str) -> Self {
        self.model = ServiceModel::Joining {
            database: database.to_owned(),
            peer_socket: member.raft_socket(),
        };
        self
    }

    /// Stores the database file in `directory`.
    #[must_use]
    pub fn data(mut self, directory: &Path) -> Self {
        self.data_directory = Some(directory.to_owned());
        self
    }

    /// Runs the server in `namespace`, listening on `address`.
    #[must_use]
    pub fn inside(mut self, namespace: &Namespace, address: IpAddr) -> Self {
        self.namespace = Some((namespace.path(), address));
        self
    }

    /// Enables TLS on the TCP port.
    #[must_use]
    pub fn tls(mut self, files: TlsFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// Creates the database and starts the server.
    ///
    /// # Errors
    /// If a tool is missing or fails.
    pub fn start(self) -> Result<DatabaseServer, DatabaseError> {
        let directory = tempfile::Builder::new()
            .prefix("neighsteer-db-")
            .tempdir()
            .map_err(io_error("create a directory"))?;
        let database_file = self
            .data_directory
            .unwrap_or_else(|| directory.path().to_owned())
            .join("database");

        let raft_address = |directory: &Path| format!("unix:{}", directory.join("raft").display());
        let mut create = Command::new("ovsdb-tool");
        match self.model {
            ServiceModel::Standalone => create.arg("create").arg(&database_file).arg(&self.schema),
            ServiceModel::FirstMember => create
                .arg("create-cluster")
                .arg(&database_file)
                .arg(&self.schema)
                .arg(raft_address(directory.path())),
            ServiceModel::Joining {
                database,
                peer_socket,
            } => create
                .arg("join-cluster")
                .arg(&database_file)
                .arg(database)
                .arg(raft_address(directory.path()))
                .arg(format!("unix:{}", peer_socket.display())),
        };
        run_tool("ovsdb-tool", &mut create)?;

        let (namespace, host, port) = match self.namespace {
            // No other program listens in this namespace.
            Some((namespace, host)) => (Some(namespace), host, NAMESPACED_PORT),
            None => {
                let host = IpAddr::from([127, 0, 0, 1]);
                // The port is released before the server binds it. We assume that nothing else
                // claims it in between.
                let port = TcpListener::bind((host, 0))
                    .and_then(|listener| listener.local_addr())
                    .map_err(io_error("find a free port"))?
                    .port();
                (None, host, port)
            }
        };

        let mut server = DatabaseServer {
            directory,
            database_file,
            host,
            port,
            namespace,
            tls: self.tls,
            process: None,
        };
        server.start_again()?;
        Ok(server)
    }
}

/// An error from starting or controlling a server.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    /// A file or process operation failed.
    #[error("cannot {what} for a database server")]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A tool failed.
    #[error("{tool} failed: {message}")]
    Tool {
        /// The tool's name.
        tool: &'static str,
        /// The tool's error output.
        message: String,
    },
}

/// Returns a function that adds the attempted action to an I/O error.
pub(crate) fn io_error(what: &'static str) -> impl FnOnce(io::Error) -> DatabaseError {
    move |source| DatabaseError::Io { what, source }
}

/// Runs a command to completion and returns its stdout.
pub(crate) fn run_tool(name: &'static str, command: &mut Command) -> Result<String, DatabaseError> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(io_error("run a tool"))?;
    if !output.status.success() {
        return Err(DatabaseError::Tool {
            tool: name,
            message: String::from_utf8_lossy(&output.stderr).into_owned(),
        });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl DatabaseServer {
    /// The northbound database schema.
    pub const NORTHBOUND: Schema = Schema::Northbound;
    /// The southbound database schema.
    pub const SOUTHBOUND: Schema = Schema::Southbound;

    /// Starts a standalone server with an empty database using `schema`.
    ///
    /// # Errors
    /// If a tool is missing or fails.
    pub fn start(schema: impl AsRef<Path>) -> Result<Self, DatabaseError> {
        Self::builder(schema).start()
    }

    /// Starts a single-member cluster. Clustered servers keep a history of recent transactions.
    ///
    /// # Errors
    /// If a tool is missing or fails.
    pub fn start_clustered(schema: impl AsRef<Path>) -> Result<Self, DatabaseError> {
        Self::builder(schema).clustered().start()
    }

    /// Returns a builder for a server with this schema.
    pub fn builder(schema: impl AsRef<Path>) -> ServerBuilder {
        ServerBuilder {
            schema: schema.as_ref().to_owned(),
            model: ServiceModel::Standalone,
            data_directory: None,
            namespace: None,
            tls: None,
        }
    }

    /// Spawns the server on the existing database file, initially or after [`Self::kill`].
    ///
    /// # Errors
    /// If the server does not start listening before the timeout.
    pub fn start_again(&mut self) -> Result<(), DatabaseError> {
        let directory = self.directory.path();
        let log = fs::File::create(directory.join("log")).map_err(io_error("create a log file"))?;
        let mut command = match &self.namespace {
            None => Command::new("ovsdb-server"),
            Some(namespace) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net={}", namespace.display()));
                command.args(["--", "ovsdb-server"]);
                command
            }
        };
        // The `p` stands for passive: the server listens.
        let scheme = match &self.tls {
            None => "ptcp",
            Some(files) => {
                command
                    .arg(format!("--private-key={}", files.private_key.display()))
                    .arg(format!("--certificate={}", files.certificate.display()))
                    .arg(format!("--ca-cert={}", files.ca_cert.display()));
                "pssl"
            }
        };
        let mut process = command
            .arg(&self.database_file)
            .arg(format!("--remote=punix:{}", self.socket().display()))
            .arg(format!("--remote={scheme}:{}:{}", self.port, self.host))
            .arg(format!("--unixctl={}", directory.join("ctl").display()))
            // Write whole columns to work around an OVS 3.1 bug. After a restart it misapplies
            // diffs against a non-empty default set, so changing [0] to [-1] yields [-1, 0].
            .arg("--disable-file-column-diff")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .map_err(io_error("run ovsdb-server"))?;

        let startup = wait_until(START_TIMEOUT, "ovsdb-server to listen or exit", || {
            let control = self.directory.path().join("ctl");
            if UnixStream::connect(control).is_ok() {
                return Ok(Startup::Listening);
            }
            match process.try_wait() {
                Ok(None) => Err("it is running but not yet listening"),
                Ok(Some(_)) | Err(_) => Ok(Startup::Exited),
            }
        });
        if !matches!(startup, Ok(Startup::Listening)) {
            let _already_gone = process.kill();
            return Err(DatabaseError::Tool {
                tool: "ovsdb-server",
                message: fs::read_to_string(directory.join("log")).unwrap_or_default(),
            });
        }
        self.process = Some(process);
        // The control socket answers only after all remotes are listening.
        self.control(&["version"])?;
        Ok(())
    }

    /// Kills the server to simulate a crash.
    ///
    /// # Errors
    /// If killing or reaping the process fails.
    pub fn kill(&mut self) -> Result<(), DatabaseError> {
        if let Some(mut process) = self.process.take() {
            process.kill().map_err(io_error("kill the process"))?;
            process.wait().map_err(io_error("wait for the process"))?;
        }
        Ok(())
    }

    /// Pauses the server with SIGSTOP; its connections stay open.
    ///
    /// # Errors
    /// If there is no such process.
    pub fn pause(&self) -> Result<(), DatabaseError> {
        self.signal(Signal::SIGSTOP)
    }

    /// Resumes a paused server.
    ///
    /// # Errors
    /// If there is no such process.
    pub fn resume(&self) -> Result<(), DatabaseError> {
        self.signal(Signal::SIGCONT)
    }

    fn signal(&self, signal: Signal) -> Result<(), DatabaseError> {
        let pid = self
            .process
            .as_ref()
            .and_then(|process| i32::try_from(process.id()).ok())
            .ok_or(io::ErrorKind::NotFound.into())
            .map_err(io_error("signal the process"))?;
        kill(Pid::from_raw(pid), signal)
            .map_err(io::Error::from)
            .map_err(io_error("signal the process"))
    }

    /// Returns the path to the server's Unix socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("socket")
    }

    /// Returns a remote for the server's Unix socket.
    #[must_use]
    pub fn remote(&self) -> Remote {
        Remote::Unix(self.socket())
    }

    /// The server's TCP remote, or its SSL remote if it uses TLS.
    #[must_use]
    pub fn tcp_remote(&self) -> Remote {
        let host = self.host.to_string();
        let port = self.port;
        match self.tls {
            None => Remote::Tcp { host, port },
            Some(_) => Remote::Ssl { host, port },
        }
    }

    /// Runs an ovs-appctl(8) command on the server, and returns the output.
    ///
    /// # Errors
    /// If the command fails or times out.
    pub(crate) fn control(&self, arguments: &[&str]) -> Result<String, DatabaseError> {
        let mut command = Command::new("ovs-appctl");
        command.arg("--timeout=20").arg("--target");
        command.arg(self.directory.path().join("ctl"));
        run_tool("ovs-appctl", command.args(arguments))
    }

    /// Reads a standalone server's transaction log, oldest first. Each entry maps tables and rows
    /// to the columns that were set, or to `null` for deleted rows.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn history(&self) -> Result<Vec<serde_json::Value>, DatabaseError> {
        let text = fs::read_to_string(&self.database_file).map_err(io_error("read the file"))?;
        // Skip the length header before each record, and the first record, which is the schema.
        let parsed: Result<_, serde_json::Error> = text
            .lines()
            .filter(|line| line.starts_with('{'))
            .skip(1)
            .map(serde_json::from_str)
            .collect();
        parsed
            .map_err(io::Error::from)
            .map_err(io_error("read the file"))
    }

    /// The path of this member's Raft socket.
    fn raft_socket(&self) -> PathBuf {
        self.directory.path().join("raft")
    }
}

impl Drop for DatabaseServer {
    fn drop(&mut self) {
        let _already_gone = self.kill();
    }
}
