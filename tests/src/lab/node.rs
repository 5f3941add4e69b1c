//! Starts a lab, and adds or removes networks, pods and hosts while it runs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::PoisonError;
use std::time::Duration;

use serde_json::json;

use super::command::run;
use super::daemon::Daemon;
use super::error::{LabError, ProbeError, Result, wait_or_abort, wait_until};
use super::flows::FlowSet;
use super::namespace::veth;
use super::network::{
    BRIDGE, BRIDGE_MAC, EXTERNAL_INTERFACE, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, NODE_IPV4,
    NODE_IPV6, Network, PHYSICAL_NETWORK, POD_IPV4, POD_IPV6, POD_MAC,
};
use super::northbound;
use super::secondary_localnet::SecondaryLocalnet;
use super::{Database, Lab};

/// How long to wait for ovn-controller to create patch ports once it has caught up.
const PORTS_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of ports per localnet switch. On a larger switch, OVN 25.03 floods in several
/// passes through ovn-controller, so a test needs several small switches to hit the resubmit limit.
const MAX_LOCALNET_PORTS: u16 = 100;

impl Lab {
    /// Starts the daemons and builds the topology. `with_copp_meters` adds OVN-Kubernetes'
    /// control-plane protection, which rate-limits the routers' packet-ins.
    pub(super) fn bring_up(
        &mut self,
        pods: &BTreeSet<Network>,
        flows: FlowSet,
        with_copp_meters: bool,
    ) -> Result<()> {
        self.create_namespaces()?;
        for daemon in [Daemon::OvsDatabase, Daemon::Northbound, Daemon::Southbound] {
            self.create_database(daemon)?;
            self.start_daemon(daemon)?;
        }
        self.with_database(Daemon::Northbound, |northbound| {
            // Create the row that `ovn-nbctl init` would. `sync` needs its `nb_cfg` counter.
            northbound.transact(vec![
                json!({"op": "insert", "table": "NB_Global", "row": {}}),
            ])
        })?;

        self.configure_chassis()?;
        self.start_daemon(Daemon::Vswitchd)?;
        self.create_bridges()?;
        self.start_daemon(Daemon::Northd)?;

        let networks: Vec<_> = self.networks().collect();
        let options = self.router_options();
        self.with_database(Daemon::Northbound, |northbound| {
            if with_copp_meters {
                northbound::add_copp_policy(northbound)?;
            }
            northbound::add_networks(northbound, &networks, &options)
        })?;
        for network in pods {
            self.connect_pod(*network)?;
        }

        // Wait for northd first, because ovn-controller 23.03 crashes if SB_Global is empty.
        self.sync_northd()?;
        self.start_daemon(Daemon::Controller)?;
        self.wait_for_chassis()?;
        self.sync()?;
        self.wait_for_patch_ports(networks.iter().map(|network| network.patch_port()))?;
        self.set_flows(flows)
    }

    fn create_database(&self, daemon: Daemon) -> Result<()> {
        let Some(database) = daemon.database() else {
            return Ok(());
        };
        let file = self.directory().join(database.file);
        let _ = std::fs::remove_file(&file);
        run(self
            .tool("ovsdb-tool")
            .arg("create")
            .arg(file)
            .arg(self.programs.schema(database.schema)))?;
        Ok(())
    }

    /// Replaces the southbound database with an empty one, and waits until OVN has filled it.
    ///
    /// # Errors
    /// If OVN does not apply the change in time.
    pub fn rebuild_southbound(&mut self) -> Result<()> {
        // ovn-controller 25.03 can crash if its database is replaced. Its flows stay on br-int.
        self.kill_daemon(Daemon::Controller)?;
        self.stop_daemon(Daemon::Northd)?;
        self.stop_daemon(Daemon::Southbound)?;
        self.create_database(Daemon::Southbound)?;
        self.start_daemon(Daemon::Southbound)?;
        self.start_daemon(Daemon::Northd)?;
        self.sync_northd()?;
        self.start_daemon(Daemon::Controller)?;
        self.wait_for_chassis()?;
        self.sync()
    }

    fn create_namespaces(&self) -> Result<()> {
        self.node.create()?;
        self.external.create()?;
        self.node.sysctl("net/ipv6/conf/all/disable_ipv6", "0")?;
        let uplink = self.uplink();
        // With the userspace datapath, the kernel also receives the uplink's frames. It must not
        // reply, because with the kernel datapath it would never see them.
        for (key, value) in [
            ("ipv4/conf/all/rp_filter", "0"),
            // Mode 8 ignores all ARP requests.
            ("ipv4/conf/default/arp_ignore", "8"),
            ("ipv4/conf/default/rp_filter", "1"),
            ("ipv6/conf/default/disable_ipv6", "1"),
        ] {
            self.node.sysctl(&format!("net/{key}"), value)?;
        }

        let create_links = self.uplink_setup_commands();
        let set_mac = format!("link set {uplink} address {BRIDGE_MAC}\n");
        self.node.ip(&(create_links + &set_mac))?;
        self.external.ip(&format!(
            "link set {EXTERNAL_INTERFACE} address {GATEWAY_MAC} up\n\
             addr add {GATEWAY_IPV4}/16 dev {EXTERNAL_INTERFACE}\n\
             addr add {GATEWAY_IPV6}/64 dev {EXTERNAL_INTERFACE} nodad\n"
        ))?;
        self.node.disable_checksum_offload(&uplink)?;
        self.external.disable_checksum_offload(EXTERNAL_INTERFACE)
    }

    fn configure_chassis(&self) -> Result<()> {
        let settings = [
            format!("system-id={}", self.chassis()),
            format!("ovn-remote={}", self.southbound_remote()),
            "ovn-encap-type=geneve".to_owned(),
            "ovn-encap-ip=127.0.0.1".to_owned(),
            format!("ovn-bridge-mappings={PHYSICAL_NETWORK}:{BRIDGE}"),
            format!("ovn-bridge-datapath-type={}", self.state.datapath.kind()),
            // These values match OVN-Kubernetes.
            "ovn-monitor-all=true".to_owned(),
            "ovn-remote-probe-interval=100000".to_owned(),
            "ovn-openflow-probe-interval=180".to_owned(),
        ];
        let mut arguments = ["--no-wait", "init", "--", "set", "open", "."]
            .map(str::to_owned)
            .to_vec();
        arguments.extend(settings.map(|setting| format!("external_ids:{setting}")));
        arguments.push("other_config:vlan-limit=0".to_owned());
        // OVN-Kubernetes sets this too. ovn-controller sends its flows as one bundle, and with
        // several hundred thousand flows it pauses for longer than the default of 10 s.
        arguments.push("other_config:bundle-idle-timeout=180".to_owned());
        self.vsctl(arguments).map(drop)
    }

    fn create_bridges(&self) -> Result<()> {
        let uplink = self.uplink();
        let mac = BRIDGE_MAC;
        let datapath = self.state.datapath.kind();
        let vsctl_args = format!(
            "-- add-br br-int -- set bridge br-int datapath_type={datapath} fail_mode=secure \
             other_config:disable-in-band=true \
             -- add-br {BRIDGE} -- set bridge {BRIDGE} datapath_type={datapath} fail_mode=standalone \
             other_config:hwaddr=\"{mac}\" other_config:disable-in-band=true \
             external_ids:bridge-id={BRIDGE} external_ids:bridge-uplink={uplink} \
             -- add-port {BRIDGE} {uplink}"
        );
        self.vsctl(vsctl_args.split_whitespace())?;
        // Drop all frames until the bridge has its flows: routers announce themselves as they come
        // up, and each announcement would flood to all of them.
        self.drop_everything()?;
        self.configure_vlan()?;
        self.configure_bridge_interface()
    }

    /// Gives the bridge's local interface its addresses and permanent neighbours. Idempotent.
    ///
    /// # Errors
    /// If the interface does not exist.
    pub fn configure_bridge_interface(&self) -> Result<()> {
        self.node
            .sysctl(&format!("net/ipv4/conf/{BRIDGE}/arp_ignore"), "0")?;
        self.node
            .sysctl(&format!("net/ipv4/conf/{BRIDGE}/rp_filter"), "0")?;
        self.node
            .sysctl(&format!("net/ipv6/conf/{BRIDGE}/disable_ipv6"), "0")?;
        self.node.ip(&format!(
            "link set {BRIDGE} up\n\
             addr replace {NODE_IPV4}/16 dev {BRIDGE}\n\
             addr replace {NODE_IPV6}/64 dev {BRIDGE} nodad\n"
        ))?;
        self.configure_host_masquerade(self.networks())?;
        self.node.disable_checksum_offload(BRIDGE)
    }

    /// Waits for the chassis to register. Until then, northd reports every configuration as
    /// installed.
    fn wait_for_chassis(&self) -> Result<()> {
        wait_or_abort(
            PORTS_TIMEOUT,
            "ovn-controller to register its chassis",
            || {
                let rows = self
                    .with_database(Daemon::Southbound, |southbound| {
                        southbound.select("Chassis_Private", json!([]), &["name", "_uuid"])
                    })
                    .map_err(|error| ProbeError::Retry(error.to_string()))?;
                if rows.is_empty() {
                    let state = "no row in Chassis_Private".to_owned();
                    return Err(self.retry_unless_daemon_exited(state));
                }
                Ok(())
            },
        )
    }

    /// Waits until every expected port has a number. Fails early if a daemon exits.
    fn wait_for_patch_ports(&self, expected: impl Iterator<Item = String>) -> Result<()> {
        let expected: Vec<String> = expected.collect();
        wait_or_abort(
            PORTS_TIMEOUT,
            "ovn-controller to create all patch ports",
            || {
                let ports = self
                    .openflow_ports()
                    .map_err(|error| ProbeError::Retry(error.to_string()))?;
                match expected.iter().find(|port| !ports.contains_key(*port)) {
                    None => Ok(()),
                    Some(missing) => {
                        Err(self.retry_unless_daemon_exited(format!("no port {missing}")))
                    }
                }
            },
        )
    }

    /// Creates a pod namespace with a single interface and binds it to the network's logical port.
    fn connect_pod(&self, network: Network) -> Result<()> {
        let node_interface = format!("pod{}", network.0);
        self.create_pod_interface(&node_interface, network, &network.pod_port())?;
        let pod = self.pod_netns(network);
        let mut lines = format!(
            "link set eth0 address {POD_MAC} mtu 1400 up\n\
             addr add {POD_IPV4}/16 dev eth0\n\
             route add default via 10.100.0.1\n"
        );
        if self.state.ipv6 {
            lines += &format!("addr add {POD_IPV6}/64 dev eth0 nodad\n");
            lines += "route add default via fd10::1\n";
        }
        pod.ip(&lines)?;
        pod.disable_checksum_offload("eth0")
    }

    fn create_pod_interface(
        &self,
        node_interface: &str,
        network: Network,
        logical_port: &str,
    ) -> Result<()> {
        let pod = self.pod_netns(network);
        pod.create()?;
        self.node.ip(&veth(node_interface, "eth0", &pod))?;
        let external_id = format!("external_ids:iface-id={logical_port}");
        self.vsctl([
            "--",
            "add-port",
            "br-int",
            node_interface,
            "--",
            "set",
            "interface",
            node_interface,
            &external_id,
        ])
        .map(drop)
    }

    /// Adds a pod to a network and waits for it to be connected.
    ///
    /// # Errors
    /// If the network already has a pod, or OVN does not apply the change in time.
    pub fn add_pod(&mut self, network: Network) -> Result<()> {
        self.connect_pod(network)?;
        self.state.pods.push(network.0);
        self.directory.write_state(&self.state)?;
        self.sync()
    }

    /// Adds a primary UDN and waits for its patch port to appear. Call [`Lab::set_flows`]
    /// afterwards to update the bridge's flows.
    ///
    /// # Errors
    /// If the network already exists, or OVN does not apply the change in time.
    pub fn add_udn(&mut self, id: u16) -> Result<Network> {
        let network = Network(id);
        if !self.networks.insert(network) {
            return Err(LabError::Other(format!("network {id} already exists")));
        }
        let options = self.router_options();
        self.with_database(Daemon::Northbound, |northbound| {
            northbound::add_networks(northbound, &[network], &options)
        })?;
        self.configure_host_masquerade(std::iter::once(network))?;
        self.sync()?;
        self.wait_for_patch_ports(std::iter::once(network.patch_port()))?;
        Ok(network)
    }

    /// Changes the gateway VLAN of all networks, without waiting for OVN to apply it.
    ///
    /// # Errors
    /// If the northbound database rejects the change.
    pub fn set_gateway_vlan(&self, vlan: Option<u16>) -> Result<()> {
        self.with_database(Daemon::Northbound, |northbound| {
            northbound::set_gateway_vlan(northbound, self.networks(), vlan)
        })
    }

    /// Removes a primary UDN, and waits until its patch port is gone.
    ///
    /// # Errors
    /// If OVN does not apply the change in time.
    pub fn remove_udn(&mut self, id: u16) -> Result<()> {
        let network = Network(id);
        if network.is_default() || !self.networks.remove(&network) {
            return Err(LabError::Other(format!("UDN {id} does not exist")));
        }
        self.with_database(Daemon::Northbound, |northbound| {
            northbound::remove_network(northbound, network)
        })?;
        let port = network.patch_port();
        wait_until(PORTS_TIMEOUT, format_args!("{port} to be removed"), || {
            // ovn-controller does not delete ports during its first 10 seconds and 20 updates, so
            // trigger an update on every poll.
            self.sync().map_err(|error| error.to_string())?;
            let ports = self.openflow_ports().map_err(|error| error.to_string())?;
            if ports.contains_key(&port) {
                Err("the port still exists".to_owned())
            } else {
                Ok(())
            }
        })
    }

    /// Deletes a primary UDN and recreates it with the same name, without waiting for OVN.
    ///
    /// # Errors
    /// If the northbound transaction fails.
    pub fn recreate_udn(&self, id: u16) -> Result<()> {
        let network = Network(id);
        if network.is_default() || !self.networks.contains(&network) {
            return Err(LabError::Other(format!("UDN {id} does not exist")));
        }
        let options = self.router_options();
        self.with_database(Daemon::Northbound, |northbound| {
            northbound::remove_network(northbound, network)?;
            northbound::add_networks(northbound, &[network], &options)
        })
    }

    /// Adds a secondary localnet network on the external bridge and waits for its patch port. Also
    /// adds a pod, since ovn-controller would not create the patch port otherwise.
    ///
    /// # Errors
    /// If OVN does not apply the change in time.
    pub fn add_secondary_localnet(&mut self, name: &str) -> Result<SecondaryLocalnet> {
        let ports = 1;
        let vlan = None;
        self.add_localnet(name, ports, vlan)
    }

    /// Adds `ports` localnet ports, optionally on a VLAN, split across secondary networks of up to
    /// 100 ports each. Returns the first network.
    ///
    /// With 300 ports, a broadcast on that VLAN exceeds the Open vSwitch limit of 4,096 resubmits.
    ///
    /// # Errors
    /// If OVN does not apply the change in time.
    pub fn add_localnet_with_ports(
        &mut self,
        ports: u16,
        vlan: Option<u16>,
    ) -> Result<SecondaryLocalnet> {
        // Adds the next network, given the number of ports that were added so far.
        let mut add_network = |ports_added: u16| {
            let name = format!("crowd-{}", self.secondaries.len());
            self.add_localnet(&name, (ports - ports_added).min(MAX_LOCALNET_PORTS), vlan)
        };
        let first_network = add_network(0)?;
        for ports_added in (MAX_LOCALNET_PORTS..ports).step_by(MAX_LOCALNET_PORTS.into()) {
            add_network(ports_added)?;
        }
        // Sync again, because ovn-controller only installs flows for a patch port once it has a
        // port number.
        self.sync()?;
        Ok(first_network)
    }

    fn add_localnet(
        &mut self,
        name: &str,
        ports: u16,
        vlan: Option<u16>,
    ) -> Result<SecondaryLocalnet> {
        let localnet = SecondaryLocalnet {
            name: name.to_owned(),
        };
        self.with_database(Daemon::Northbound, |northbound| {
            northbound::add_secondary_localnet(northbound, &localnet, ports, vlan)
        })?;
        // Pod namespaces are named after a network ID, which a secondary network lacks.
        // Count down from the highest ID to avoid clashing with pod namespaces on primary networks.
        let secondary_count = u16::try_from(self.secondaries.len()).unwrap_or_default();
        let placeholder_network = Network(u16::MAX - secondary_count);
        self.create_pod_interface(
            &format!("sec{}", self.secondaries.len()),
            placeholder_network,
            &localnet.pod_port(),
        )?;
        self.secondaries.push(localnet.clone());
        self.sync()?;
        self.wait_for_patch_ports(std::iter::once(localnet.patch_port()))?;
        Ok(localnet)
    }

    /// Adds an address to the external host.
    ///
    /// # Errors
    /// If the host already has the address.
    pub fn add_external_host(&self, address: IpAddr) -> Result<()> {
        self.external.ip(&match address {
            IpAddr::V4(ip) => format!("addr add {ip}/16 dev {EXTERNAL_INTERFACE}\n"),
            IpAddr::V6(ip) => format!("addr add {ip}/64 dev {EXTERNAL_INTERFACE} nodad\n"),
        })
    }

    /// Removes an address from the external host.
    ///
    /// # Errors
    /// If the host does not have the address.
    pub fn remove_external_host(&self, address: IpAddr) -> Result<()> {
        self.external.ip(&match address {
            IpAddr::V4(ip) => format!("addr del {ip}/16 dev {EXTERNAL_INTERFACE}\n"),
            IpAddr::V6(ip) => format!("addr del {ip}/64 dev {EXTERNAL_INTERFACE}\n"),
        })
    }

    /// Runs a closure with a pooled connection to a database server.
    ///
    /// # Errors
    /// If the server is unreachable, or the closure fails.
    pub fn with_database<T>(
        &self,
        daemon: Daemon,
        closure: impl FnOnce(&Database) -> Result<T>,
    ) -> Result<T> {
        let name = match daemon {
            Daemon::Northbound => "OVN_Northbound",
            Daemon::Southbound => "OVN_Southbound",
            _ => "Open_vSwitch",
        };
        // Take the connection out of the pool instead of holding the lock. Concurrent callers open
        // their own connection.
        let connection = match self.take_connection(daemon) {
            Some(connection) => connection,
            None => Database::connect(&self.socket(daemon), name)?,
        };
        let result = closure(&connection);
        // Return the connection to the pool unless I/O failed. A rejected transaction leaves
        // the connection usable.
        if !matches!(result, Err(LabError::Io { .. })) {
            let mut databases = self
                .databases
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            databases.insert(daemon, connection);
        }
        result
    }

    /// Returns a map from port name to OpenFlow port number, omitting ports that have not been
    /// assigned a number yet.
    ///
    /// # Errors
    /// If the Open_vSwitch database is unreachable.
    pub fn openflow_ports(&self) -> Result<std::collections::BTreeMap<String, u32>> {
        let rows = self.with_database(Daemon::OvsDatabase, |database| {
            database.select("Interface", json!([]), &["name", "ofport", "_uuid"])
        })?;
        Ok(rows
            .iter()
            .filter_map(|row| {
                let number = row["ofport"].as_u64()?.try_into().ok()?;
                Some((row["name"].as_str()?.to_owned(), number))
            })
            .collect())
    }
}
