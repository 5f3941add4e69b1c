//! The shared fixture for tests that run an agent in a lab. Its helpers start agents, run CLI
//! commands and wait for state changes, and they fail the test by panicking on any error.
//!
//! The *source* is the default network's gateway router, which receives the steered ARP and NDP.
//! The *followers* are the UDNs' routers, to which the agent mirrors the source's MAC bindings.
//! A *lease* is a flow that expires unless a running agent renews it. *Lasting* flows survive
//! when the bridge's *manager*, `ovnkube-node`, replaces all flows. The *shared lookup* lets
//! followers use the source's bindings without rows of their own.

use std::{
    fmt::Display,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use neighsteer::agent::db::locks::lock_name;
use neighsteer_datapath::{bpffs, pins::DEFAULT_BPFFS};
use serde_json::Value;

use crate::{
    frames::arp_reply,
    lab::{
        AgentProcess, BRIDGE, BRIDGE_MAC, Builder, Family, FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab,
        NODE_IPV4, Network, wait_until,
    },
    tools::run_checked,
};

const ETHERTYPE_VLAN: [u8; 2] = [0x81, 0x00];
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
const ETHERTYPE_IPV6: [u8; 2] = [0x86, 0xdd];
const ARP_REQUEST: u8 = 1;
const NEIGHBOR_SOLICITATION: u8 = 135;

/// The default timeout, generous enough for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The ping timeout. OVN buffers a packet for up to 10 s.
pub const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The flags that enable steering.
pub const STEER: [&str; 2] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];

/// The flag that gives followers static bindings for the other nodes.
pub const STATIC_BINDINGS: &str = "--node-bindings=static";

/// The cookie on the agent's flows.
pub const COOKIE: &str = "0x6e65696768737472";

/// Flags that enable steering without a lease, so the flows outlive the agent.
pub const STEER_PERMANENTLY: [&str; 2] = ["--steer", "--no-lasting-flows"];

/// Keeps the agent steering while a test holds the mirror's lock to prevent row updates.
pub const LONG_MIRROR_GRACE_FLAG: &str = "--mirror-grace=3600";

/// Returns whether a dumped flow's cookie is [`COOKIE`]. A substring match is not enough, because
/// the steering lease mentions the cookie in its actions.
pub fn has_agent_cookie(flow: &str) -> bool {
    flow.starts_with(&format!("cookie={COOKIE}"))
}

/// The number of steering flows on a dual-stack bridge with one ingress port, regardless of the
/// number of followers.
pub const FLOW_COUNT: usize = 23;

/// Returns whether a bridge's status shows that all steering flows are installed.
pub fn is_steered(bridge: &Value) -> bool {
    bridge["converged"] == true && bridge["flows"] == FLOW_COUNT
}

/// A lab with a private directory for BPF pins. Every constructor except [`Rig::from_lab`] starts
/// the lab without fan-out flows.
pub struct Rig {
    /// The underlying lab.
    pub lab: Lab,
    bpffs: PathBuf,
    /// The `--mirror` mode to use when an agent's flags do not specify one.
    mirror: Option<&'static str>,
}

impl Drop for Rig {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.bpffs));
    }
}

impl Rig {
    /// Starts a lab with `udns` UDNs, no pods and otherwise the default settings.
    pub fn with_udns(udns: u16) -> Self {
        Self::new(Lab::builder().udns(udns))
    }

    /// Starts a lab from `builder`, with [`FlowSet::Base`] on the external bridge.
    pub fn new(builder: Builder) -> Self {
        Self::from_lab(builder.flows(FlowSet::Base).start().unwrap())
    }

    /// Wraps a running lab without changing its flows.
    pub fn from_lab(lab: Lab) -> Self {
        let bpffs = Path::new(DEFAULT_BPFFS);
        bpffs::ensure(bpffs).unwrap();
        // Each test needs its own pin directory, because `cleanup` detaches every program it finds.
        let bpffs = bpffs.join(format!("neighsteer-test-{}", lab.state().id));
        fs::create_dir(&bpffs).unwrap();
        Self {
            lab,
            bpffs,
            mirror: None,
        }
    }

    /// Makes agents default to `--mirror all`, for tests that check rows no pod is using.
    pub fn mirroring_to_all(mut self) -> Self {
        self.mirror = Some("all");
        self
    }

    /// Returns the directory passed to agents as `--bpffs`.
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

    /// Returns the per-interface entries from `neighsteer stats`, or `None` if its output is not a
    /// JSON array.
    pub fn stats(&self) -> Option<Vec<Value>> {
        serde_json::from_slice(&self.datapath(&["stats", "--output", "json"]).stdout).ok()
    }

    /// Starts an agent that steers and mirrors, and waits until it has converged.
    pub fn steering_agent(&self) -> AgentProcess {
        self.steering_agent_with(&STEER)
    }

    /// Starts an agent with `flags` and waits for steering and mirroring to converge.
    pub fn steering_agent_with(&self, flags: &[&str]) -> AgentProcess {
        let agent = self.agent(flags);
        let has_converged = |status: &Value| {
            let followers = status["groups"][0]["followers"].as_array().map(Vec::len);
            let mirror = &status["mirror"][BRIDGE];
            bridge(status, BRIDGE).is_some_and(is_steered)
                && mirror["synced"] == true
                && followers.is_some_and(|followers| mirror["followers"] == followers)
        };
        // Until the agent steers, the fan-out of a large lab's first announcements can keep
        // ovs-vswitchd from answering.
        let timeout = TIMEOUT * (1 + u32::from(self.lab.state().udns) / 25);
        wait_until(timeout, "steering and mirroring to converge", || {
            let status = self.status();
            has_converged(&status).then_some(()).ok_or(status)
        })
        .unwrap();
        agent
    }

    /// Starts an agent with `flags`, without waiting for it to become ready.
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

    /// Returns the agent's status, or `Null` if it does not respond.
    pub fn status(&self) -> Value {
        self.lab.status().unwrap_or_default()
    }

    /// Builds a `neighsteer status --output json` command.
    pub fn status_command(&self) -> Command {
        self.query(&["status", "--output", "json"])
    }

    /// Builds a `neighsteer` command with a subcommand that queries the agent, such as `incidents`
    /// or `pause`.
    pub fn query(&self, arguments: &[&str]) -> Command {
        let mut command = self.lab.neighsteer(arguments).unwrap();
        command.arg("--state-dir").arg(self.lab.state_directory());
        command
    }

    /// Runs [`Rig::query`] and returns its JSON output and exit code. The output is `Null` if the
    /// agent does not respond.
    pub fn query_json(&self, arguments: &[&str]) -> (Value, Option<i32>) {
        let mut command = self.query(arguments);
        let output = command.args(["--output", "json"]).output().unwrap();
        let json = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (json, output.status.code())
    }

    /// Polls the status until `extract` returns `Some`, and returns the value.
    pub fn wait_for_status<T>(&self, what: &str, extract: impl Fn(&Value) -> Option<T>) -> T {
        eventually(what, || {
            let status = self.status();
            extract(&status).ok_or_else(|| status.to_string())
        })
    }

    /// Waits until the status satisfies `predicate`.
    pub fn wait_until_status(&self, what: &str, predicate: impl Fn(&Value) -> bool) {
        self.wait_for_status(
            what,
            |status| if predicate(status) { Some(()) } else { None },
        );
    }

    /// Waits until the steering status for br-ex satisfies `predicate`.
    pub fn wait_for_bridge(&self, what: &str, predicate: impl Fn(&Value) -> bool) {
        self.wait_until_status(what, |status| {
            bridge(status, BRIDGE).is_some_and(&predicate)
        });
    }

    /// Asserts that the network's pod can ping `address`.
    #[track_caller]
    pub fn ping(&self, network: Network, address: IpAddr) {
        let answer = self.lab.ping(network, address, PING_TIMEOUT).unwrap();
        assert!(
            answer.is_some(),
            "no reply from {address}: {}",
            self.status()
        );
    }

    /// Runs `ovn-nbctl` and asserts that it succeeds.
    #[track_caller]
    pub fn nbctl(&self, arguments: &[&str]) {
        run_checked(self.lab.tool("ovn-nbctl").args(arguments));
    }

    /// Inserts a binding for `ip` on the source, with the current timestamp.
    pub fn insert_source_binding(&self, ip: &str) {
        self.lab
            .insert_mac_binding(Network::DEFAULT, ip, "02:aa:00:00:00:09", now_ms())
            .unwrap();
    }

    /// Like [`Rig::insert_source_binding`], but also adds a route via `ip`. Next hops are mirrored
    /// to all followers in every mode.
    pub fn make_source_learn_next_hop(&self, ip: &str) {
        self.add_next_hop(ip);
        self.insert_source_binding(ip);
    }

    /// Gives the source a route via `ip`.
    pub fn add_next_hop(&self, ip: &str) {
        let prefix = if ip.contains(':') {
            "2001:db8:7::/48"
        } else {
            "203.0.113.0/24"
        };
        let router = Network::DEFAULT.gateway_router();
        let port = Network::DEFAULT.external_port();
        self.nbctl(&["--ecmp", "lr-route-add", &router, prefix, ip, &port]);
    }

    /// Waits for a bridge's shared lookup to reach `state`, and returns its status.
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

    /// Waits until exactly the given networks have a binding for `address`, and returns the bound
    /// MACs.
    pub fn wait_for_bindings_on_networks(&self, address: IpAddr, networks: &[u16]) -> Vec<String> {
        let mut expected: Vec<String> = networks
            .iter()
            .map(|id| Network(*id).external_port())
            .collect();
        expected.sort();
        eventually(
            format_args!("bindings for {address} on {expected:?}"),
            || {
                let rows = self.lab.mac_bindings(address).unwrap();
                let ports: Vec<String> = rows.iter().map(|row| row.logical_port.clone()).collect();
                if ports == expected {
                    Ok(rows.into_iter().map(|row| row.mac).collect())
                } else {
                    Err(format!("{rows:?}"))
                }
            },
        )
    }

    /// Waits until the agent reports that every router can reach `address`, through either its own
    /// row or the shared lookup.
    pub fn wait_until_known_to_all(&self, address: IpAddr) {
        eventually(format_args!("all routers to know {address}"), || {
            let (neighbours, _) = self.query_json(&["neighbors", &address.to_string()]);
            let is_known = neighbours[0]["routers"] == self.lab.networks().count();
            if is_known { Ok(()) } else { Err(neighbours) }
        });
    }

    /// Builds a `neighsteer` command with a subcommand and the lab's connection flags.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.lab.neighsteer(arguments).unwrap();
        let flags = self.lab.agent_flags();
        let subcommand = arguments[0];
        let supported_flags = match subcommand {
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
        for flag_and_value in flags
            .chunks(2)
            .filter(|pair| supported_flags.contains(&pair[0].as_str()))
        {
            command.args(flag_and_value);
        }
        if ["agent", "doctor", "cleanup"].contains(&subcommand) {
            command.args(self.bpffs_flags());
        }
        command
    }

    /// Runs [`Rig::command`] to completion.
    pub fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// Runs [`Rig::command`] and parses its output, panicking if it is not JSON.
    #[track_caller]
    pub fn json(&self, arguments: &[&str]) -> Value {
        let (json, _code) = self.json_and_code(arguments);
        json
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

    /// Deletes the OVN-Kubernetes flows from br-ex. Adds a `NORMAL` flow first, because the agent
    /// waits for OVN-Kubernetes if it finds only its own flows on the bridge.
    pub fn remove_ovnkube_flows(&self) {
        let normal_flow = ["priority=1,actions=NORMAL"];
        self.lab
            .ofctl_on("br-ex", &["add-flow"], &normal_flow)
            .unwrap();
        let ovnkube_flows = ["cookie=0xdeff105/-1"];
        self.lab
            .ofctl_on("br-ex", &["del-flows"], &ovnkube_flows)
            .unwrap();
    }

    /// Returns whether the resolver's lease is installed, meaning that followers' requests are sent
    /// to an agent.
    pub fn has_lease(&self) -> bool {
        let flows = self.lab.flows("br-ex").unwrap();
        // Table 54 holds the resolver's lease.
        flows.iter().any(|flow| flow.contains(" table=54,"))
    }

    /// Waits for the resolver's lease to be installed, then syncs the datapath. Returns the time
    /// spent waiting, excluding the sync.
    pub fn wait_for_lease(&self) -> Duration {
        self.wait_for_lease_state(true)
    }

    /// Like [`Rig::wait_for_lease`], but waits for the lease to be removed.
    pub fn wait_for_lease_removal(&self) -> Duration {
        self.wait_for_lease_state(false)
    }

    fn wait_for_lease_state(&self, should_be_held: bool) -> Duration {
        let start = Instant::now();
        let check_lease = || {
            let has_lease = self.has_lease();
            if has_lease == should_be_held {
                Ok(())
            } else {
                Err(has_lease)
            }
        };
        eventually("the lease to be added or removed", check_lease);
        let waited = start.elapsed();
        self.lab.sync_datapath().unwrap();
        waited
    }

    /// Makes `count` first connections per address family while the manager replaces the flows up
    /// to ten times per second. Asserts that no connection needs a retry and that the agent loses
    /// no flows.
    pub fn connect_under_churn(&self, networks: &[Network], count: usize) {
        self.wait_for_lease();
        let churn = self.lab.churn(/* per second */ 10).unwrap();
        std::thread::scope(|scope| {
            for family in Family::ALL {
                scope.spawn(move || {
                    let connections = self.lab.first_connections(networks, family, count);
                    assert_eq!(connections.unwrap().retried, []);
                });
            }
        });
        eventually("at least three flow replacements", || {
            match churn.replacements() {
                3.. => Ok(()),
                so_far => Err(so_far),
            }
        });
        println!("{} replacements", churn.stop().unwrap());
        self.wait_until_status("lasting flows to survive the churn", |status| {
            let Some(bridge) = bridge(status, BRIDGE) else {
                return false;
            };
            let no_flows_lost = bridge["flows_lost"] == 0;
            no_flows_lost && status["lasting_flows"][BRIDGE] == "yes"
        });
    }

    /// Returns the flows on br-ex that carry the agent's [`COOKIE`].
    pub fn our_flows(&self) -> Vec<String> {
        self.lab
            .normalised_flows("br-ex")
            .unwrap()
            .into_iter()
            .filter(|flow| has_agent_cookie(flow))
            .collect()
    }
}

/// A competing database client that holds the mirror's lock until dropped.
#[derive(Debug)]
pub struct LockHolder(Child);

impl LockHolder {
    /// Takes the lock immediately, even if the agent holds it.
    pub fn steal(rig: &Rig) -> Self {
        Self::for_lab(&rig.lab, "steal")
    }

    /// Requests the lock. `method` is either `lock` to queue for it or `steal` to take it
    /// immediately.
    pub(crate) fn for_lab(lab: &Lab, method: &str) -> Self {
        let child = lab
            .tool("ovsdb-client")
            .args([method, &lab.southbound_remote()])
            .arg(lock_name("mirror", &lab.chassis()))
            // `ovsdb-client` holds the lock until stdin is closed.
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

/// Returns the uplink's packet counter for the given kind and decision.
pub fn packets(rig: &Rig, kind: &str, decision: &str) -> u64 {
    let stats = rig.stats().unwrap_or_default();
    packets_on(&stats, &rig.lab.uplink(), kind, decision)
}

/// Sums the packet counters from [`Rig::stats`] that match the given interface, kind and decision.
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

/// Calls `probe` until it returns `Ok`, and returns that value. After [`TIMEOUT`], panics with
/// `what` and the last error.
#[track_caller]
pub fn eventually<T, E: Display>(what: impl Display, probe: impl FnMut() -> Result<T, E>) -> T {
    wait_until(TIMEOUT, what, probe).unwrap()
}

/// Looks up a bridge's steering entry in the agent's status.
pub fn bridge<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    let bridges = status["steering"].as_array()?;
    bridges.iter().find(|bridge| bridge["bridge"] == name)
}

/// Builds a unicast ARP reply from the gateway to the node.
pub fn gateway_reply() -> Vec<u8> {
    arp_reply(GATEWAY_MAC, GATEWAY_IPV4, BRIDGE_MAC, NODE_IPV4)
}

/// Returns whether `frame` is an ARP request or NS for `ip` sent by the node. The frame may be
/// VLAN-tagged.
pub fn is_request(frame: &[u8], ip: IpAddr) -> bool {
    let source_mac = &frame[6..12];
    source_mac == BRIDGE_MAC.0 && is_request_from_any_mac(frame, ip)
}

/// Like [`is_request`], but accepts any source MAC.
pub fn is_request_from_any_mac(frame: &[u8], ip: IpAddr) -> bool {
    let is_tagged = frame[12..14] == ETHERTYPE_VLAN;
    let ethertype_offset = if is_tagged { 16 } else { 12 };
    let (ethertype, body) = frame[ethertype_offset..].split_at(2);
    match ip {
        IpAddr::V4(ip) => {
            let opcode_low_byte = body.get(7);
            let target = body.get(24..28);
            ethertype == ETHERTYPE_ARP
                && opcode_low_byte == Some(&ARP_REQUEST)
                && target == Some(&ip.octets())
        }
        IpAddr::V6(ip) => {
            let icmp_type = body.get(40);
            let target = body.get(48..64);
            ethertype == ETHERTYPE_IPV6
                && icmp_type == Some(&NEIGHBOR_SOLICITATION)
                && target == Some(&ip.octets())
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
