//! A mock Kubernetes API server. It serves list and watch requests for nodes, uplink states and
//! EgressIPs over HTTPS, and supports resource versions, bookmarks, 410 Gone, token authentication
//! and fault injection. Attaching a [`Cluster`] adds pods, pod exec and RBAC checks.

mod answer;
mod cluster;
mod exec;
mod forward;
mod http;
mod objects;
mod state;
mod store;
mod tls;

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    sync::watch,
    task::{JoinHandle, JoinSet},
};
use tokio_rustls::TlsAcceptor;

pub use cluster::{Cluster, Permission};
pub use exec::Exec;
pub(crate) use state::RecordedRequest;
pub use state::{Fault, Verb};
use state::{Shared, State};
pub use store::{EGRESS_IPS, NODES, UPLINK_STATES};

/// The bearer token that is accepted until a test rotates it.
const INITIAL_TOKEN: &str = "first";

/// An API server on a loopback address. Dropping it stops the server.
#[derive(Debug)]
pub struct ApiServer {
    directory: TempDir,
    address: SocketAddr,
    acceptor: Acceptor,
    shared: Arc<Shared>,
    accept_task: Option<JoinHandle<()>>,
}

/// Wraps `TlsAcceptor` to implement `Debug`.
#[derive(Clone)]
struct Acceptor(TlsAcceptor);

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Acceptor")
    }
}

impl ApiServer {
    /// Starts an empty server. Only the resource `nodes` is enabled.
    ///
    /// # Errors
    /// Fails if the listener cannot be bound or the server's files cannot be written.
    pub async fn start() -> io::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("neighsteer-api-")
            .tempdir()?;
        let acceptor = Acceptor(tls::acceptor(&directory.path().join("ca.pem"))?);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let state = State {
            token: INITIAL_TOKEN.to_owned(),
            ..State::default()
        };
        let mut server = Self {
            address: listener.local_addr()?,
            directory,
            acceptor,
            shared: Arc::new(Shared {
                state: Mutex::new(state),
                changes: watch::Sender::new(0),
            }),
            accept_task: None,
        };
        server.write_token(INITIAL_TOKEN)?;
        server.write_kubeconfig()?;
        server.listen(listener);
        Ok(server)
    }

    /// Returns the path of a kubeconfig with the server's address, CA and token file.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.path("kubeconfig")
    }

    /// Returns the address on which the server listens.
    #[must_use]
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Writes the service account files that a pod would see: token, CA certificate and namespace.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub(crate) fn write_account(&self, account_dir: &Path) -> io::Result<()> {
        fs::create_dir_all(account_dir)?;
        fs::copy(self.path("token"), account_dir.join("token"))?;
        fs::copy(self.path("ca.pem"), account_dir.join("ca.crt"))?;
        fs::write(account_dir.join("namespace"), "ovn-kubernetes")
    }

    /// Stops listening and drops all connections.
    pub fn stop(&mut self) {
        if let Some(accept_task) = self.accept_task.take() {
            accept_task.abort();
        }
        self.drop_connections();
    }

    /// Resumes listening on the same address.
    ///
    /// # Errors
    /// If the port is taken.
    pub async fn resume(&mut self) -> io::Result<()> {
        let listener = TcpListener::bind(self.address).await?;
        self.listen(listener);
        Ok(())
    }

    /// Drops all open connections.
    pub fn drop_connections(&self) {
        // Each connection closes when it sees this count change.
        self.update_state(|state| state.forced_disconnects += 1);
    }

    /// Creates or updates an object, keyed by its `metadata.name`.
    ///
    /// # Panics
    /// If the object has no name.
    pub fn put(&self, path: &'static str, object: Value) {
        self.update_state(|state| state.store.put(path, object));
    }

    /// Deletes an object.
    ///
    /// # Panics
    /// If the object does not exist.
    pub fn remove(&self, path: &'static str, name: &str) {
        self.update_state(|state| state.store.remove(path, name));
    }

    /// Deletes an object without a watch event, as if the clients had missed it.
    pub fn remove_without_event(&self, path: &'static str, name: &str) {
        self.update_state(|state| state.store.remove_without_event(path, name));
    }

    /// Sends a bookmark to every watcher that requested bookmarks.
    pub fn send_bookmark(&self) {
        self.update_state(|state| state.store.send_bookmark());
    }

    /// Discards the event history. A client that resumes from an older version gets 410 Gone.
    pub fn compact(&self) {
        self.update_state(|state| state.store.compact());
    }

    /// Routes all subsequent requests to `cluster`.
    pub(crate) fn serve_cluster(&self, cluster: Cluster) {
        self.update_state(|state| state.cluster = Some(Arc::new(cluster)));
    }

    /// Starts serving the resource at `path`, as if its CRD had been installed.
    pub fn enable_resource(&self, path: &'static str) {
        self.update_state(|state| state.store.set_served(path, true));
    }

    /// Ends the watches on `path`, and responds to further requests for it with 404.
    pub fn disable_resource(&self, path: &'static str) {
        self.update_state(|state| state.store.set_served(path, false));
    }

    /// Injects a fault into the next matching request. Several faults apply in order.
    pub fn inject_fault(&self, path: &'static str, verb: Verb, fault: Fault) {
        self.update_state(|state| state.faults.push((path, verb, fault)));
    }

    /// Changes the accepted token. The client's token file keeps the old one.
    pub fn rotate_token(&self, token: &str) {
        self.update_state(|state| token.clone_into(&mut state.token));
    }

    /// Writes the token that the client sends.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_token(&self, token: &str) -> io::Result<()> {
        fs::write(self.path("token"), token)
    }

    /// Returns all list and watch requests so far.
    #[must_use]
    pub fn recorded_requests(&self) -> Vec<RecordedRequest> {
        self.state().recorded.clone()
    }

    /// Returns the Event objects that clients have posted.
    #[must_use]
    pub fn events(&self) -> Vec<Value> {
        self.state().events.clone()
    }

    /// Returns the paths of the objects that clients have created and not deleted.
    #[must_use]
    pub fn created_paths(&self) -> Vec<String> {
        self.state().objects.by_path.keys().cloned().collect()
    }

    /// Returns the number of pending faults.
    #[must_use]
    pub fn faults_left(&self) -> usize {
        self.state().faults.len()
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.state().connections
    }

    /// Returns the number of active watches.
    #[must_use]
    pub fn watches(&self) -> usize {
        self.state().watches
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    fn write_kubeconfig(&self) -> io::Result<()> {
        let file = |name: &str| -> String { self.path(name).display().to_string() };
        let authority = file("ca.pem");
        let token = file("token");
        fs::write(
            self.kubeconfig(),
            format!(
                "apiVersion: v1\nkind: Config\ncurrent-context: tested\n\
                 clusters: [{{name: c, cluster: {{server: 'https://{}', \
                 certificate-authority: '{authority}'}}}}]\n\
                 contexts: [{{name: tested, context: {{cluster: c, user: u}}}}]\n\
                 users: [{{name: u, user: {{tokenFile: '{token}'}}}}]\n",
                self.address
            ),
        )
    }

    fn listen(&mut self, listener: TcpListener) {
        let acceptor = self.acceptor.clone();
        let shared = Arc::clone(&self.shared);
        self.accept_task = Some(tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                        let acceptor = acceptor.clone();
                        let shared = Arc::clone(&shared);
                        connections.spawn(async move {
                            // Drop the connection if the TLS handshake fails.
                            if let Ok(stream) = acceptor.0.accept(stream).await {
                                answer::serve(stream, &shared).await;
                            }
                        });
                    },
                    Some(_) = connections.join_next() => {}
                }
            }
        }));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state()
    }

    /// Modifies the state and wakes all connections.
    fn update_state(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.shared.changes.send_modify(|changes| *changes += 1);
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.stop();
    }
}
