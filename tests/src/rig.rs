//! The rig of all tests that run an agent on a lab. It panics on any error, which fails the test.

use std::{
    fmt::Display,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use neighsteer::{
    agent::database_locks::lock_name,
    datapath::{DEFAULT_BPFFS, bpffs},
};
use serde_json::Value;

use crate::{
    frames::arp_reply,
    lab::{
        AgentProcess, BRIDGE, BRIDGE_MAC, Builder, Family, FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab,
        NODE_IPV4, Network, wait_until,
    },
    tools::stdout,
};

/// How long anything may take on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// OVN's buffer holds a packet for up to 10 s.
pub const PING: Duration = Duration::from_secs(10);
/// The two flags with which an agent steers.
pub const STEER: [&str; 2] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];

/// The cookie of our flows.
pub const COOKIE: &str = "0x6e65696768737472";

/// The flags for a steering agent whose flows have no lease, and so outlast the agent.
pub const STEER_WITHOUT_LEASE: [&str; 2] = ["--steer", "--no-lasting-flows"];

/// The flag for an agent that keeps steering while a test holds its lock, so that rows keep their MACs.
pub const LONG_GRACE: &str = "--mirror-grace=3600";

/// Whether a line of a flow dump has [`COOKIE`] as its own cookie. The steering lease names it in its actions.
pub fn is_planned(flow: &str) -> bool {
    flow.starts_with(&format!("cookie={COOKIE}"))
}

/// How many flows of ours steer a bridge with one ingress port and both families, whatever the number of followers.
pub const FLOWS: usize = 23;

/// Whether a bridge of an agent's status has all its steering flows. An agent of 0.1.0, which `NEIGHSTEER_BIN` can
/// select to show that a test fails there, has fewer than [`FLOWS`].
pub fn is_steered(status: &Value, bridge: &Value) -> bool {
    let is_earlier = status["version"] == "0.1.0" && bridge["flows"] != 0;
    bridge["converged"] == true && (bridge["flows"] == FLOWS || is_earlier)
}

/// A lab, and a folder for its agents' pins. Except with [`Rig::on`], the lab has no fan-out flows.
pub struct Rig {
    /// The node.
    pub lab: Lab,
    bpffs: PathBuf,
    /// `--mirror` of its agents, if their flags name none.
    mirror: Option<&'static str>,
}

impl Drop for Rig {
    fn drop(&mut self) {
        // Each test has pins of its own: `cleanup` takes off all that it finds.
        drop(fs::remove_dir_all(&self.bpffs));
    }
}

impl Rig {
    /// Starts a lab with the default settings.
    pub fn start(udns: u16, pods: &[u16]) -> Self {
        Self::build(Lab::builder(), udns, pods)
    }

    /// Starts a lab without a flow manager, for tests that count writes or inspect flows that no agent restores.
    pub fn unmanaged(udns: u16, pods: &[u16]) -> Self {
        Self::build(Lab::builder().manager(false), udns, pods)
    }

    /// Starts a lab from `builder`, with `udns` UDNs and a pod in each network of `pods`.
    pub fn build(builder: Builder, udns: u16, pods: &[u16]) -> Self {
        let builder = builder.udns(udns).pods(pods.iter().copied());
        Self::on(builder.flows(FlowSet::Base).start().unwrap())
    }

    /// Wraps a running lab, and leaves its flows as they are.
    pub fn on(lab: Lab) -> Self {
        let bpffs = Path::new(DEFAULT_BPFFS);
        bpffs::ensure(bpffs).unwrap();
        let bpffs = bpffs.join(format!("neighsteer-test-{}", lab.state().id));
        fs::create_dir(&bpffs).unwrap();
        Self {
            lab,
            bpffs,
            mirror: None,
        }
    }

    /// Gives its agents `--mirror all`: for tests of rows that no pod uses.
    pub fn mirroring_to_all(mut self) -> Self {
        self.mirror = Some("all");
        self
    }

    /// The folder that agents get as `--bpffs`.
    pub fn bpffs(&self) -> &Path {
        &self.bpffs
    }

    fn bpffs_flags(&self) -> [String; 2] {
        ["--bpffs".to_owned(), self.bpffs.display().to_string()]
    }

    /// Runs `neighsteer attach`, `detach` or `stats`.
    pub fn datapath(&self, arguments: &[&str]) -> Output {
        let mut command = self.lab.neighsteer(arguments).unwrap();
        command.args(self.bpffs_flags()).output().unwrap()
    }

    /// The interfaces that `neighsteer stats` lists; `None` if it prints no list.
    pub fn stats(&self) -> Option<Vec<Value>> {
        serde_json::from_slice(&self.datapath(&["stats", "--output", "json"]).stdout).ok()
    }

    /// Starts an agent that steers and mirrors, and waits until it has converged.
    pub fn steering_agent(&self) -> AgentProcess {
        self.steering_agent_with(&STEER)
    }

    /// Starts an agent with these flags, and waits until it steers and mirrors.
    pub fn steering_agent_with(&self, flags: &[&str]) -> AgentProcess {
        let agent = self.agent(flags);
        self.wait_for_status("steering and mirroring", |status| {
            let followers = status["groups"][0]["followers"].as_array()?.len();
            let bridge = bridge(status, BRIDGE)?;
            let mirror = &status["mirror"]["br-ex"];
            let converged = is_steered(status, bridge);
            if converged && mirror["synced"] == true && mirror["followers"] == followers {
                Some(())
            } else {
                None
            }
        });
        agent
    }

    /// Starts an agent with these flags, without waiting for it.
    pub fn agent(&self, flags: &[&str]) -> AgentProcess {
        let has_mirror_flag = flags
            .iter()
            .any(|flag| flag.split('=').next() == Some("--mirror"));
        let mut flags: Vec<_> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        if !has_mirror_flag && let Some(mode) = self.mirror {
            flags.push(format!("--mirror={mode}"));
        }
        flags.extend(self.bpffs_flags());
        self.lab.agent(flags).unwrap()
    }

    /// The agent's status; `Null` while none answers.
    pub fn status(&self) -> Value {
        self.lab.status().unwrap_or_default()
    }

    /// `neighsteer status`, as JSON.
    pub fn status_command(&self) -> Command {
        self.query(&["status", "--output", "json"])
    }

    /// Builds a `neighsteer` command with a subcommand that queries the agent, such as `incidents` or `pause`.
    pub fn query(&self, arguments: &[&str]) -> Command {
        let mut command = self.lab.neighsteer(arguments).unwrap();
        command.arg("--state-dir").arg(self.lab.state_directory());
        command
    }

    /// The JSON that [`Rig::query`] prints, or `Null` if no agent answers, and the exit code.
    pub fn query_json(&self, arguments: &[&str]) -> (Value, Option<i32>) {
        let mut command = self.query(arguments);
        let output = command.args(["--output", "json"]).output().unwrap();
        let json = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (json, output.status.code())
    }

    /// Waits until `wanted` finds something in the status, and returns that.
    pub fn wait_for_status<T>(&self, what: &str, wanted: impl Fn(&Value) -> Option<T>) -> T {
        eventually(what, || {
            let status = self.status();
            wanted(&status).ok_or_else(|| status.to_string())
        })
    }

    /// Waits until the status meets a condition.
    pub fn wait_until_status(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        self.wait_for_status(what, |status| if holds(status) { Some(()) } else { None });
    }

    /// Waits until br-ex's part of the status meets a condition.
    pub fn wait_for_bridge(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        self.wait_until_status(what, |status| bridge(status, BRIDGE).is_some_and(&holds));
    }

    /// Asserts that a ping of a network's pod is answered.
    #[track_caller]
    pub fn ping(&self, network: Network, address: IpAddr) {
        let answer = self.lab.ping(network, address, PING).unwrap();
        assert!(
            answer.is_some(),
            "no answer of {address}: {}",
            self.status()
        );
    }

    /// Runs `ovn-nbctl`, which must succeed.
    #[track_caller]
    pub fn nbctl(&self, arguments: &[&str]) {
        stdout(self.lab.tool("ovn-nbctl").args(arguments));
    }

    /// Inserts a binding of this address for the source, with the present time.
    pub fn source_learns(&self, ip: &str) {
        self.lab
            .insert_mac_binding(Network::DEFAULT, ip, "02:aa:00:00:00:09", now_ms())
            .unwrap();
    }

    /// Calls [`Rig::source_learns`], and adds a route through the address. Every mode copies a next hop's
    /// row to all followers.
    pub fn source_learns_next_hop(&self, ip: &str) {
        let prefix = if ip.contains(':') {
            "2001:db8:7::/48"
        } else {
            "203.0.113.0/24"
        };
        let router = Network::DEFAULT.gateway_router();
        let port = Network::DEFAULT.external_port();
        self.nbctl(&["--ecmp", "lr-route-add", &router, prefix, ip, &port]);
        self.source_learns(ip);
    }

    /// Waits until a bridge's shared lookup has this state, and returns its part of the status.
    pub fn wait_for_lookup(&self, bridge: &str, state: &str) -> Value {
        eventually(
            format_args!("the shared lookup of {bridge} to be {state}"),
            || {
                let lookup = self.status()["shared_lookup"][bridge].clone();
                if lookup["state"] == state {
                    Ok(lookup)
                } else {
                    Err(lookup)
                }
            },
        )
    }

    /// Waits until these networks' routers, and only they, have a binding; returns its MACs.
    pub fn wait_for_bindings(&self, address: IpAddr, networks: &[u16]) -> Vec<String> {
        let mut wanted: Vec<String> = networks
            .iter()
            .map(|id| Network(*id).external_port())
            .collect();
        wanted.sort();
        eventually(format_args!("bindings of {address} on {wanted:?}"), || {
            let rows = self.lab.mac_bindings(address).unwrap();
            let ports: Vec<String> = rows.iter().map(|row| row.logical_port.clone()).collect();
            if ports == wanted {
                Ok(rows.into_iter().map(|row| row.mac).collect())
            } else {
                Err(format!("{rows:?}"))
            }
        })
    }

    /// Waits until the agent counts every router as able to send to a neighbour, by a row or the
    /// shared lookup.
    pub fn wait_until_known_to_all(&self, address: IpAddr) {
        eventually(format_args!("all routers to know {address}"), || {
            let (listed, _) = self.query_json(&["neighbors", &address.to_string()]);
            let is_known = listed[0]["routers"] == self.lab.networks().count();
            if is_known { Ok(()) } else { Err(listed) }
        });
    }

    /// Builds a `neighsteer` command with a subcommand and the lab's connection flags.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.lab.neighsteer(arguments).unwrap();
        let flags = self.lab.agent_flags();
        let wanted = match arguments[0] {
            "cleanup" => &["--ovs-db", "--ovn-nb", "--ovs-rundir", "--state-dir"][..],
            "agent" | "bundle" | "doctor" | "why" => &[
                "--ovs-db",
                "--ovn-nb",
                "--ovn-sb",
                "--ovs-rundir",
                "--state-dir",
            ],
            _ => &["--ovs-db", "--ovn-nb", "--ovn-sb", "--ovs-rundir"],
        };
        for pair in flags
            .chunks(2)
            .filter(|pair| wanted.contains(&pair[0].as_str()))
        {
            command.args(pair);
        }
        if ["agent", "doctor", "cleanup"].contains(&arguments[0]) {
            command.args(self.bpffs_flags());
        }
        command
    }

    /// Runs [`Rig::command`] to its end.
    pub fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// The JSON that [`Rig::command`] must print.
    #[track_caller]
    pub fn json(&self, arguments: &[&str]) -> Value {
        self.json_and_code(arguments).0
    }

    /// Runs [`Rig::command`], and returns its JSON output and exit code.
    #[track_caller]
    pub fn json_and_code(&self, arguments: &[&str]) -> (Value, Option<i32>) {
        let output = self.run(&[arguments, &["--output", "json"]].concat());
        match serde_json::from_slice(&output.stdout) {
            Ok(json) => (json, output.status.code()),
            Err(error) => panic!("{error}: {output:?}"),
        }
    }

    /// Deletes OVN-Kubernetes' flows from br-ex. A `NORMAL` flow is added first: without any flow of
    /// another program, the agent would wait for OVN-Kubernetes.
    pub fn remove_manager(&self) {
        let other = ["priority=1,actions=NORMAL"];
        self.lab.ofctl_on("br-ex", &["add-flow"], &other).unwrap();
        let ovnkube_flows = ["cookie=0xdeff105/-1"];
        self.lab
            .ofctl_on("br-ex", &["del-flows"], &ovnkube_flows)
            .unwrap();
    }

    /// Whether the followers' requests go to an agent.
    pub fn has_lease(&self) -> bool {
        let flows = self.lab.flows("br-ex").unwrap();
        flows.iter().any(|flow| flow.contains(" table=54,"))
    }

    /// Waits until the resolver's lease is there or gone, also in the datapath. Returns how long the bridge took.
    pub fn wait_for_lease(&self, is_held: bool) -> Duration {
        let start = Instant::now();
        let check_lease = || {
            if self.has_lease() == is_held {
                Ok(())
            } else {
                Err(!is_held)
            }
        };
        eventually("the lease to be added or removed", check_lease);
        let waited = start.elapsed();
        self.lab.sync_datapath().unwrap();
        waited
    }

    /// Asserts that none of `count` first connections in each family needs a retry, and that no flow of ours is lost,
    /// while the manager replaces the flows up to ten times a second.
    pub fn connect_under_churn(&self, networks: &[Network], count: usize) {
        self.wait_for_lease(true);
        let churn = self.lab.churn(10).unwrap();
        std::thread::scope(|scope| {
            for family in Family::ALL {
                scope.spawn(move || {
                    let connections = self.lab.first_connections(networks, family, count);
                    assert_eq!(connections.unwrap().retried, []);
                });
            }
        });
        eventually("several replacements", || match churn.replacements() {
            3.. => Ok(()),
            few => Err(few),
        });
        println!("{} replacements", churn.stop().unwrap());
        self.wait_until_status("flows that have lasted", |status| {
            let Some(bridge) = bridge(status, BRIDGE) else {
                return false;
            };
            let has_lost_none = bridge["flows_lost"] == 0;
            has_lost_none && status["lasting_flows"][BRIDGE] == "yes"
        });
    }

    /// Our planned flows on br-ex.
    pub fn our_flows(&self) -> Vec<String> {
        let flows = self.lab.whole_flows("br-ex").unwrap();
        flows.into_iter().filter(|flow| is_planned(flow)).collect()
    }
}

/// Another client that holds the mirror's lock.
#[derive(Debug)]
pub struct LockHolder(Child);

impl LockHolder {
    /// Takes the lock. `method` is `lock`, which waits for it, or `steal`.
    pub fn start(rig: &Rig, method: &str) -> Self {
        Self::on(&rig.lab, method)
    }

    /// [`LockHolder::start`] without a rig.
    pub fn on(lab: &Lab, method: &str) -> Self {
        let child = lab
            .tool("ovsdb-client")
            .args([method, &lab.southbound_remote()])
            .arg(lock_name("mirror", &lab.chassis()))
            // It holds the lock until its input ends.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        Self(child)
    }
}

impl Drop for LockHolder {
    fn drop(&mut self) {
        let _already_gone = self.0.kill();
        let _already_gone = self.0.wait();
    }
}

/// The frames of a kind that the uplink's program has counted with this decision.
pub fn packets(rig: &Rig, kind: &str, decision: &str) -> u64 {
    let stats = rig.stats().unwrap_or_default();
    packets_on(&stats, &rig.lab.uplink(), kind, decision)
}

/// The frames of a kind that [`Rig::stats`] has for an interface and a decision.
pub fn packets_on(stats: &[Value], interface: &str, kind: &str, decision: &str) -> u64 {
    stats
        .iter()
        .filter(|stats| stats["interface"] == interface)
        .filter_map(|stats| stats["counters"].as_array())
        .flatten()
        .filter(|counter| counter["kind"] == kind && counter["decision"] == decision)
        .filter_map(|counter| counter["packets"].as_u64())
        .sum()
}

/// Calls `probe` until it returns `Ok`, and returns that value. After [`TIMEOUT`], panics with `what` and the last error.
#[track_caller]
pub fn eventually<T, E: Display>(what: impl Display, probe: impl FnMut() -> Result<T, E>) -> T {
    wait_until(TIMEOUT, what, probe).unwrap()
}

/// A bridge's part of the agent's status.
pub fn bridge<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    let bridges = status["steering"].as_array()?;
    bridges.iter().find(|bridge| bridge["bridge"] == name)
}

/// The gateway's unicast ARP reply to the node.
pub fn gateway_reply() -> Vec<u8> {
    arp_reply(GATEWAY_MAC, GATEWAY_IPV4, BRIDGE_MAC, NODE_IPV4)
}

/// Whether a frame is an ARP request or NS of the node for an address, with or without a VLAN tag.
pub fn is_request(frame: &[u8], ip: IpAddr) -> bool {
    frame[6..12] == BRIDGE_MAC.0 && is_request_of_any_mac(frame, ip)
}

/// [`is_request`], whichever host has sent the frame.
pub fn is_request_of_any_mac(frame: &[u8], ip: IpAddr) -> bool {
    let tag = if frame[12..14] == [0x81, 0] { 4 } else { 0 };
    let (kind, body) = frame[12 + tag..].split_at(2);
    match ip {
        IpAddr::V4(ip) => {
            kind == [8, 6] && body.get(7) == Some(&1) && body.get(24..28) == Some(&ip.octets())
        }
        IpAddr::V6(ip) => {
            kind == [0x86, 0xdd]
                && body.get(40) == Some(&135)
                && body.get(48..64) == Some(&ip.octets())
        }
    }
}

/// Milliseconds since the epoch.
pub fn now_ms() -> u64 {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    u64::try_from(now.as_millis()).unwrap()
}
