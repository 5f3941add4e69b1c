//! Simulates an OVN-Kubernetes node on the local machine, using real OVN and Open vSwitch daemons.
//!
//! A lab runs ovsdb-server, ovs-vswitchd (with the userspace datapath), ovn-northd and
//! ovn-controller. The node, an external host and each pod have their own network namespace. The
//! number of primary UDNs is configurable, and their gateway routers all share one MAC and the
//! node's IP addresses.
//!
//! Each lab has its own directory and namespace names, so several can run at once. Dropping a
//! [`Lab`] tears it down, even during a panic, and [`sweep`] cleans up labs whose owner was killed.
//! Running a lab requires root.

mod agent;
mod bare_metal;
mod bridge;
mod builder;
mod command;
mod connect;
mod control;
mod daemon;
mod database;
mod directory;
mod dpu;
mod egress_ips;
mod error;
mod first_connections;
mod flows;
mod labs;
mod layouts;
mod manager;
mod masquerade;
mod members;
mod missed_frames;
mod multi_node;
mod namespace;
mod network;
mod node;
mod node_routes;
mod northbound;
mod packet;
mod peers;
mod programs;
mod release;
mod rows;
mod running;
pub mod schema;
mod secondary_localnet;
mod services;
mod signals;
mod sockets;
mod static_rows;
mod trace;
mod uplink;
mod versions;
mod vlan;

use std::path::{Path, PathBuf};
use std::process::Command;

use self::northbound::RouterOptions;

pub use self::agent::{AgentProcess, STEERING, binary};
pub use self::bare_metal::*;
pub use self::builder::Builder;
pub(crate) use self::command::run;
pub use self::connect::TCP_RETRY;
pub use self::daemon::{Daemon, cpu_time, memory_bytes};
pub(crate) use self::database::Database;
pub(crate) use self::directory::State;
pub use self::dpu::HOST_INTERFACE;
pub use self::egress_ips::{DropFlowWriter, EGRESS_NETWORKS, EgressIps, egress_ip_name};
pub use self::error::{LabError, is_interrupted, set_time_limit, wait_until};
pub(crate) use self::error::{Result, interrupt};
pub(crate) use self::error::{check_interrupted, wait_uninterruptibly};
pub use self::first_connections::Family;
pub use self::flows::FlowSet;
pub use self::labs::{labs, remove_labs, sweep};
pub use self::layouts::*;
pub(crate) use self::manager::Manager;
pub(crate) use self::multi_node::Addresses;
pub use self::namespace::Namespace;
pub use self::network::*;
pub use self::northbound::COPP_RATE;
pub(crate) use self::packet::Capture;
pub use self::packet::packet_socket;
pub use self::peers::{Manifests, PeerNode, node_manifest, uplink_manifest};
pub use self::programs::{OvnVersion, VERSION_VARIABLE};
pub use self::release::Release;
pub use self::rows::MacBinding;
pub use self::running::Lab;
pub use self::signals::remove_labs_on_signals;
pub use self::static_rows::StaticBinding;
pub use self::trace::Trace;
pub use self::uplink::UPLINK_BRIDGE;
pub use self::versions::Versions;

impl Lab {
    /// Returns a builder with the default settings.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns the directory holding the sockets, databases and logs. It doubles as `OVS_RUNDIR`.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory.path
    }

    /// Returns the lab's settings and owner.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns all current networks, starting with the default network.
    pub fn networks(&self) -> impl DoubleEndedIterator<Item = Network> {
        self.networks.iter().copied()
    }

    /// Returns all current primary UDNs.
    pub fn udns(&self) -> impl DoubleEndedIterator<Item = Network> {
        self.networks().filter(|network| !network.is_default())
    }

    /// Returns the socket of a database server.
    fn socket(&self, daemon: Daemon) -> PathBuf {
        let socket = daemon.database().map_or("", |database| database.socket);
        self.directory().join(socket)
    }

    /// Returns the Open_vSwitch database's socket as an OVSDB remote (`unix:…`).
    #[must_use]
    pub fn ovs_remote(&self) -> String {
        format!("unix:{}", self.socket(Daemon::OvsDatabase).display())
    }

    /// Returns the northbound database's socket as an OVSDB remote.
    #[must_use]
    pub fn northbound_remote(&self) -> String {
        format!("unix:{}", self.socket(Daemon::Northbound).display())
    }

    /// Returns the southbound database's socket as an OVSDB remote.
    #[must_use]
    pub fn southbound_remote(&self) -> String {
        format!("unix:{}", self.socket(Daemon::Southbound).display())
    }

    /// Returns the path to a bridge's OpenFlow management socket.
    #[must_use]
    pub fn management_socket(&self, bridge: &str) -> PathBuf {
        self.directory().join(format!("{bridge}.mgmt"))
    }

    /// Returns the node's network namespace, which contains the uplink, the bridge and the agent.
    #[must_use]
    pub fn node_netns(&self) -> &Namespace {
        &self.node
    }

    /// Returns the external host's network namespace.
    #[must_use]
    pub fn external_netns(&self) -> &Namespace {
        &self.external
    }

    /// Returns the network namespace of a network's pod.
    #[must_use]
    pub fn pod_netns(&self, network: Network) -> Namespace {
        self.directory.namespace(&format!("pod{}", network.0))
    }

    /// Returns the name of the uplink interface in the node's namespace. It is unique to this lab.
    #[must_use]
    pub fn uplink(&self) -> String {
        self.directory.uplink()
    }

    /// Returns the chassis name, used as `options:chassis` on the routers and as the Open vSwitch
    /// `system-id`.
    #[must_use]
    pub fn chassis(&self) -> String {
        format!("chassis-{}", self.state.id)
    }

    /// Builds a command for an Open vSwitch or OVN tool, with this lab's version and environment.
    #[must_use]
    pub fn tool(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.path(program));
        command.envs(self.environment());
        command
    }

    /// Returns the environment variables that point the OVS and OVN tools at this lab.
    #[must_use]
    pub(crate) fn environment(&self) -> Vec<(&'static str, String)> {
        let directory = self.directory().display().to_string();
        let mut variables: Vec<_> = [
            "OVS_RUNDIR",
            "OVS_LOGDIR",
            "OVS_DBDIR",
            "OVS_SYSCONFDIR",
            "OVN_RUNDIR",
            "OVN_LOGDIR",
            "OVN_DBDIR",
        ]
        .map(|name| (name, directory.clone()))
        .to_vec();
        variables.push(("OVN_NB_DB", self.northbound_remote()));
        variables.push(("OVN_SB_DB", self.southbound_remote()));
        variables
    }

    fn router_options(&self) -> RouterOptions {
        RouterOptions {
            chassis: self.chassis(),
            age_threshold: self.state.age_threshold,
            ipv6: self.state.ipv6,
            masquerade: self.state.masquerade,
            vlan: self.state.vlan,
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if let Some(manager) = &mut self.manager {
            let _ = manager.kill("the manager");
        }
        for (daemon, process) in &mut self.daemons {
            // Reap our children here. `remove` finds the other processes by their environment.
            let _ = process.kill(daemon.name());
        }
        if let Err(error) = self.directory.remove() {
            // `drop` cannot return an error, so report the leftovers.
            eprintln!("neighsteer-lab: {}: {error}", self.directory.path.display());
        }
    }
}
