//! Helpers for combining several labs into a cluster. Each lab is given unique addresses, a port on
//! a shared segment and the standard OVN socket names.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    os::unix::fs::symlink,
    path::Path,
    process::Command,
};

use neighsteer_common::ids::Mac;
use serde_json::{Value, json};

use super::{
    Lab,
    daemon::{Daemon, Process},
    database::map,
    error::{LabError, Result},
    flows::{FlowSet, render},
    namespace::Namespace,
    network::{BRIDGE, BRIDGE_MAC, EXTERNAL_INTERFACE, NODE_IPV4, NODE_IPV6, Network},
};

/// The northbound `(table, column)` pairs that contain the node's addresses.
const ADDRESS_COLUMNS: [(&str, &str); 5] = [
    ("Logical_Router", "external_ids"),
    ("Logical_Router_Port", "mac"),
    ("Logical_Router_Port", "networks"),
    ("Logical_Switch_Port", "addresses"),
    ("NAT", "external_ip"),
];

/// The addresses that a node's bridge, host and gateway routers share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) mac: Mac,
    pub(crate) ipv4: Ipv4Addr,
    pub(crate) ipv6: Ipv6Addr,
}

impl Addresses {
    /// Returns the default addresses with `last` as their last byte.
    pub(crate) fn ending_in(last: u8) -> Self {
        let [a, b, c, d, e, _] = BRIDGE_MAC.0;
        let [w, x, y, _] = NODE_IPV4.octets();
        Self {
            mac: Mac([a, b, c, d, e, last]),
            ipv4: Ipv4Addr::new(w, x, y, last),
            ipv6: Ipv6Addr::from_bits((NODE_IPV6.to_bits() & !0xff) | u128::from(last)),
        }
    }

    /// Replaces the lab's default addresses in `text` with these addresses.
    pub(super) fn substitute(&self, text: &str) -> String {
        text.replace(&BRIDGE_MAC.to_string(), &self.mac.to_string())
            .replace(&NODE_IPV4.to_string(), &self.ipv4.to_string())
            .replace(&NODE_IPV6.to_string(), &self.ipv6.to_string())
    }
}

impl Lab {
    /// Changes the node's addresses. Note that networks and flows added afterwards still use the
    /// default addresses.
    pub(crate) fn readdress(&self, to: &Addresses) -> Result<()> {
        self.with_database(Daemon::Northbound, |northbound| {
            let mut updates = Vec::new();
            for (table, column) in ADDRESS_COLUMNS {
                for row in northbound.select(table, json!([]), &["_uuid", column])? {
                    let text = to.substitute(&row[column].to_string());
                    let value: Value =
                        serde_json::from_str(&text).map_err(|_| LabError::Unexpected {
                            what: "a northbound row",
                            text,
                        })?;
                    updates.push(json!({"op": "update", "table": table,
                        "where": [["_uuid", "==", row["_uuid"]]], "row": {column: value}}));
                }
            }
            northbound.transact(updates)
        })?;

        let Addresses { mac, ipv4, ipv6 } = to;
        self.remove_static_fdb_entry()?;
        let hwaddr = format!("other_config:hwaddr=\"{mac}\"");
        self.vsctl(["set", "bridge", BRIDGE, &hwaddr])?;
        // Bounce the link so that its link-local address is regenerated from the new MAC.
        self.node.ip(&format!(
            "link set {uplink} address {mac}\n\
             link set {BRIDGE} down\n\
             addr flush dev {BRIDGE}\n\
             link set {BRIDGE} up\n\
             addr add {ipv4}/16 dev {BRIDGE}\n\
             addr add {ipv6}/64 dev {BRIDGE} nodad\n",
            uplink = self.uplink()
        ))?;
        self.configure_host_masquerade(self.networks())?;

        // Pin the new MAC to the bridge's local port. The arguments are bridge, port, VLAN and MAC.
        let fdb_add = ["fdb/add", BRIDGE, BRIDGE, "0", &mac.to_string()];
        self.appctl(Daemon::Vswitchd, &fdb_add)?;
        let flows = render(FlowSet::Legacy, &self.bridge_ports()?);
        self.replace_and_persist_flows(&to.substitute(&flows))?;
        self.sync()
    }

    /// Moves the far end of the uplink from the external host to a Linux bridge.
    pub(crate) fn plug_into(&self, switch: &Namespace, bridge: &str, port: &str) -> Result<()> {
        let name = switch.name();
        self.external.ip(&format!(
            "link set {EXTERNAL_INTERFACE} netns {name} name {port}\n"
        ))?;
        switch.ip(&format!("link set {port} master {bridge} up\n"))
    }

    /// Exposes the databases under their standard socket names, so that a program with the lab
    /// directory mounted at `/var/run/ovn` finds them without any flags.
    pub(crate) fn use_standard_socket_names(&self) -> Result<()> {
        for (socket, standard) in [("nb.sock", "ovnnb_db.sock"), ("sb.sock", "ovnsb_db.sock")] {
            let link = self.directory().join(standard);
            symlink(socket, &link).map_err(LabError::io("create", link.display()))?;
        }
        // ovn-controller runs without that mount, so pass it the real path in the chassis-specific
        // key, which takes precedence.
        let chassis = self.chassis();
        let remote = self.southbound_remote();
        let chassis_remote = format!("external_ids:ovn-remote-{chassis}={remote}");
        let standard = "external_ids:ovn-remote=unix:/var/run/ovn/ovnsb_db.sock";
        self.vsctl(["set", "open", ".", &chassis_remote, standard])
            .map(drop)
    }

    /// Renames a UDN pod's logical port to what OVN-Kubernetes would use for the Pod
    /// `namespace/name`.
    pub(crate) fn name_pod(&self, network: Network, namespace: &str, name: &str) -> Result<()> {
        let port = format!("{}{namespace}_{name}", network.prefix());
        let ids = map([
            ("k8s.ovn.org/network", network.name()),
            ("namespace", namespace.to_owned()),
            ("pod", "true".to_owned()),
        ]);
        self.with_database(Daemon::Northbound, |northbound| {
            northbound.transact(vec![json!({"op": "update", "table": "Logical_Switch_Port",
                "where": [["name", "==", network.pod_port()]], "row": {"name": port, "external_ids": ids}})])
        })?;
        let interface = format!("pod{}", network.0);
        let id = format!("external_ids:iface-id={port}");
        self.vsctl(["set", "interface", &interface, &id])?;
        self.sync()
    }

    /// Creates a network namespace that is removed along with the lab.
    pub(crate) fn add_namespace(&self, role: &str) -> Result<Namespace> {
        let namespace = self.directory.namespace(role);
        namespace.create()?;
        Ok(namespace)
    }

    /// Starts a process that is killed with the lab, and returns its PID.
    pub(crate) fn spawn(&self, command: Command, log: &Path) -> Result<u32> {
        Process::spawn(command, self.directory(), log).map(|process| process.pid())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn substitute_replaces_node_addresses_but_not_gateway() {
        let flow = "dl_dst=02:42:ac:12:00:03,172.18.0.3/16,fd00:18::3,172.18.0.1";
        assert_eq!(
            Addresses::ending_in(11).substitute(flow),
            "dl_dst=02:42:ac:12:00:0b,172.18.0.11/16,fd00:18::b,172.18.0.1"
        );
    }
}
