//! A node in the test cluster. Pairs a Kubernetes Node object with a lab that stands in for
//! ovnkube-node.

use std::{collections::BTreeSet, fs, net::Ipv4Addr, path::PathBuf, process::Command};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{
    record::ResourceRecord,
    shape::{ClusterSpec, TENANT},
    user::User,
};
use crate::lab::{Addresses, BRIDGE, Daemon, Lab, node_manifest, run};

pub(super) struct Node {
    pub(super) name: String,
    pub(super) lab: Lab,
    pub(super) addresses: Addresses,
    /// The address at which the API server reaches the node's kubelet.
    pub(super) management_ip: Ipv4Addr,
    /// PID of a process in the node's mount namespace. Set once the machine has started.
    pub(super) machine_pid: u32,
}

impl Node {
    /// Starts the lab for node `number` (1 to 9).
    pub(super) fn start(
        number: u8,
        spec: &ClusterSpec,
        record: &mut ResourceRecord,
    ) -> Result<Self> {
        let lab = Lab::builder()
            .udns(spec.udns)
            .version(spec.ovn)
            .pods_on_networks([0, TENANT.0])
            .start()?;
        record.add_lab(&lab)?;
        let addresses = Addresses::ending_in(10 + number);
        lab.readdress(&addresses)?;
        lab.use_standard_socket_names()?;
        Ok(Self {
            name: format!("node{number}"),
            lab,
            addresses,
            management_ip: Ipv4Addr::new(192, 0, 2, 10 + number),
            machine_pid: 0,
        })
    }

    /// Waits for the node to become ready, then adds the annotations normally set by ovnkube-node.
    pub(super) fn join(&self, user: &User) -> Result<()> {
        let name = &self.name;
        let Addresses { mac, ipv4, ipv6 } = self.addresses;
        user.run_until_success(&format!("kubectl wait --for condition=Ready node/{name}"))?;
        let manifest = node_manifest(name, &self.lab.chassis(), mac, ipv4, ipv6);
        let patch = json!({"metadata": manifest["metadata"]});
        user.run(&format!("kubectl patch node {name} --patch '{patch}'"))
            .map(drop)
    }

    /// Translates a path inside the node to a path on the host.
    fn host_path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root", self.machine_pid)).join(path)
    }

    /// Lists everything that an agent could leave on the node, one line per item.
    pub(super) fn state_snapshot(&self) -> Result<BTreeSet<String>> {
        // Open vSwitch and OVN: flows, port flags, static FDB entries, meters and static bindings.
        let lab = &self.lab;
        let mut lines: BTreeSet<_> = lab.flows(BRIDGE)?.into_iter().collect();
        lines.extend(
            lab.no_flood_ports()?
                .iter()
                .map(|port| format!("no-flood {port}")),
        );

        let fdb = lab.appctl(Daemon::Vswitchd, &["fdb/show", BRIDGE])?;
        lines.extend(
            fdb.lines()
                .filter(|entry| entry.contains("static"))
                .map(str::to_owned),
        );

        let meters = lab.ofctl_on(BRIDGE, &["-O", "OpenFlow13", "dump-meters"], &[])?;
        lines.extend(
            meters
                .lines()
                .filter(|line| line.contains("meter="))
                .map(str::to_owned),
        );
        lines.extend(lab.static_bindings()?.iter().map(|row| format!("{row:?}")));

        // eBPF: attached programs and pinned objects.
        for direction in ["ingress", "egress"] {
            let mut tc = lab.node_netns().command("tc");
            let filters = run(tc.args(["filter", "show", "dev", &lab.uplink(), direction]))?;
            lines.extend(filters.lines().map(str::to_owned));
        }

        let mut find = Command::new("find");
        find.arg(self.host_path("sys/fs/bpf"));
        let pins = run(find.args(["-mindepth", "1", "-printf", "pin %P\\n"]));
        lines.extend(
            pins.context("cannot list the pins")?
                .lines()
                .map(str::to_owned),
        );

        // `cleanup` leaves the state file in place, but it must not list anything still awaiting
        // removal.
        let state = fs::read(self.host_path("run/neighsteer/state.json"));
        if let Ok(state) = state {
            let state: Value = serde_json::from_slice(&state).context("state.json is not JSON")?;
            if state["bridges"] != json!({}) || state["static_ports"] != json!([]) {
                lines.insert(format!("state {state}"));
            }
        }
        Ok(lines)
    }
}
