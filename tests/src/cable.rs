//! A virtual cable between two network namespaces, which tests can cut to simulate a network
//! partition.

use std::{
    net::{IpAddr, Ipv4Addr},
    process::{self, Command},
    sync::atomic::{AtomicU32, Ordering},
};

use crate::lab::{LabError, Namespace, run};

/// The server's IP address.
const SERVER_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

/// Two namespaces connected through a bridge in a third. The link is cut at the bridge so that
/// neither end sees it go down.
#[derive(Debug)]
pub struct Cable {
    /// The client's namespace.
    pub client: Namespace,
    /// The server's namespace.
    pub server: Namespace,
    middle: Namespace,
}

impl Cable {
    /// Creates the namespaces and connects them.
    ///
    /// # Errors
    /// If not running as root, or if a command fails.
    pub fn new() -> Result<Self, LabError> {
        static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let namespace_for =
            |role: &str| Namespace::named(format!("nscable{}-{number}-{role}", process::id()));
        let cable = Self {
            client: namespace_for("client"),
            server: namespace_for("server"),
            middle: namespace_for("middle"),
        };
        for namespace in [&cable.client, &cable.server, &cable.middle] {
            namespace.create()?;
        }
        cable
            .middle
            .ip("link add bridge type bridge\nlink set bridge up")?;
        for (namespace, port, address) in [
            (&cable.client, "client", "192.0.2.1"),
            (&cable.server, "server", "192.0.2.2"),
        ] {
            namespace.ip(&format!(
                "link add end type veth peer name {port} netns {}\n\
                 addr add {address}/24 dev end\n\
                 link set end up",
                cable.middle.name()
            ))?;
            cable.middle.ip(&format!(
                "link set {port} master bridge\nlink set {port} up"
            ))?;
        }
        Ok(cable)
    }

    /// Returns the server's IP address.
    #[must_use]
    pub const fn address(&self) -> IpAddr {
        IpAddr::V4(SERVER_IP)
    }

    /// Silently drops every packet from now on.
    ///
    /// # Errors
    /// If a tool fails.
    pub fn cut(&self) -> Result<(), LabError> {
        // Detach the ports from the bridge, so that neither end loses carrier.
        self.middle
            .ip("link set client nomaster\nlink set server nomaster")
    }

    /// Restores connectivity after a cut.
    ///
    /// # Errors
    /// If a tool fails.
    pub fn reconnect(&self) -> Result<(), LabError> {
        self.middle
            .ip("link set client master bridge\nlink set server master bridge")
    }

    /// Resets all established TCP connections on the server side.
    ///
    /// # Errors
    /// If a tool fails.
    pub fn reset(&self) -> Result<(), LabError> {
        let mut kill: Command = self.server.command("ss");
        kill.args(["--kill", "--tcp", "state", "established"]);
        run(&mut kill)?;
        Ok(())
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        for namespace in [&self.client, &self.server, &self.middle] {
            if let Err(error) = namespace.remove() {
                tracing::warn!(%error, namespace = namespace.name(), "cannot remove the namespace");
            }
        }
    }
}
