//! The rig of all tests that run an agent on a lab. It panics on any error, which fails the test.

use std::{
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

use crate::lab::{AgentProcess, Builder, FlowSet, Lab, Network, OvnVersion, wait_until};

/// How long anything may take on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// OVN's buffer holds a packet for up to 10 s.
pub const PING: Duration = Duration::from_secs(10);
/// Both gates.
pub const STEER: [&str; 2] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];

/// The cookie of our flows.
pub const COOKIE: &str = "0x6e65696768737472";

/// How many flows of ours steer a bridge with one ingress port and both families, whatever the number of followers.
pub const FLOWS: usize = 23;

/// A lab without fan-out flows, and the agent's pins below a directory of its own.
pub struct Rig {
    /// The node.
    pub lab: Lab,
    /// The folder that agents get as `--bpffs`.
    pub bpffs: PathBuf,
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
    /// A lab as by default, whose followers get every neighbour.
    pub fn start(udns: u16, pods: &[u16]) -> Self {
        Self::build(Lab::builder(), udns, pods).mirroring_to_all()
    }

    /// A lab whose flows nothing replaces: for tests that count writes, or look at flows that no agent restores.
    pub fn unmanaged(udns: u16, pods: &[u16]) -> Self {
        Self::build(Lab::builder().manager(false), udns, pods).mirroring_to_all()
    }

    /// A lab that is to be otherwise than by default too.
    pub fn build(builder: Builder, udns: u16, pods: &[u16]) -> Self {
        let lab = builder
            .udns(udns)
            .pods(pods.iter().copied())
            .flows(FlowSet::Base)
            .start()
            .unwrap();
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

    /// Has followers get every neighbour also on an OVN after 25.03, on which `auto` may choose `asked`.
    pub fn mirroring_to_all(mut self) -> Self {
        self.mirror = (self.lab.state().ovn > OvnVersion::V25_03).then_some("all");
        self
    }

    /// How many flows of ours steer the bridge.
    pub fn flows(&self) -> usize {
        FLOWS
    }

    /// Where this test's pins are.
    pub fn bpffs(&self) -> &Path {
        &self.bpffs
    }

    fn bpffs_flags(&self) -> [String; 2] {
        ["--bpffs".to_owned(), self.bpffs.display().to_string()]
    }

    /// `neighsteer attach`, `detach` or `stats`.
    pub fn datapath(&self, arguments: &[&str]) -> Output {
        let mut command = self.lab.neighsteer(arguments).unwrap();
        command.args(self.bpffs_flags()).output().unwrap()
    }

    /// An agent that steers and mirrors, once it has converged.
    pub fn steering_agent(&self) -> AgentProcess {
        self.steering_agent_with(&STEER)
    }

    /// The same with these flags.
    pub fn steering_agent_with(&self, flags: &[&str]) -> AgentProcess {
        let agent = self.agent(flags);
        self.wait_for_status("steering and mirroring", |status| {
            let followers = status["groups"][0]["followers"].as_array()?.len();
            let bridge = status["steering"]
                .as_array()?
                .iter()
                .find(|bridge| bridge["bridge"] == "br-ex")?;
            let mirror = &status["mirror"]["br-ex"];
            let converged = bridge["converged"] == true && bridge["flows"] == FLOWS;
            (converged && mirror["synced"] == true && mirror["followers"] == followers)
                .then_some(())
        });
        agent
    }

    /// An agent with these flags.
    pub fn agent(&self, flags: &[&str]) -> AgentProcess {
        let names_one = flags
            .iter()
            .any(|flag| flag.split('=').next() == Some("--mirror"));
        let mirror = self.mirror.filter(|_| !names_one);
        let flags = flags.iter().map(|flag| (*flag).to_owned());
        let flags = flags.chain(mirror.map(|mode| format!("--mirror={mode}")));
        self.lab.agent(flags.chain(self.bpffs_flags())).unwrap()
    }

    /// The agent's status; `Null` while none answers.
    pub fn status(&self) -> Value {
        self.lab.status().unwrap_or_default()
    }

    /// `neighsteer status`, as JSON.
    pub fn status_command(&self) -> Command {
        let directory = self.lab.state_directory().display().to_string();
        self.lab
            .neighsteer(&["status", "--output", "json", "--state-dir", &directory])
            .unwrap()
    }

    /// Waits until the status says something.
    pub fn wait_for_status<T>(&self, what: &str, wanted: impl Fn(&Value) -> Option<T>) -> T {
        wait_until(TIMEOUT, what, || {
            let status = self.status();
            wanted(&status).ok_or_else(|| status.to_string())
        })
        .unwrap()
    }

    /// The source learns a neighbour now, as a row says.
    pub fn source_learns(&self, ip: &str) {
        self.lab
            .insert_mac_binding(Network::DEFAULT, ip, "02:aa:00:00:00:09", now_ms())
            .unwrap();
    }

    /// Waits until these networks' routers, and only they, have a binding; returns its MACs.
    pub fn wait_for_bindings(&self, address: IpAddr, networks: &[u16]) -> Vec<String> {
        let mut wanted: Vec<String> = networks
            .iter()
            .map(|id| Network(*id).external_port())
            .collect();
        wanted.sort();
        wait_until(
            TIMEOUT,
            format_args!("bindings of {address} on {wanted:?}"),
            || {
                let rows = self.lab.mac_bindings(address).unwrap();
                let ports: Vec<String> = rows.iter().map(|row| row.logical_port.clone()).collect();
                if ports == wanted {
                    Ok(rows.into_iter().map(|row| row.mac).collect())
                } else {
                    Err(format!("{rows:?}"))
                }
            },
        )
        .unwrap()
    }

    /// `neighsteer` with a subcommand and the lab's connection flags.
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

    /// Takes OVN-Kubernetes' flows off br-ex: what is left switches, and has a flow of another program,
    /// without which the agent would wait for them.
    pub fn remove_manager(&self) {
        let other = ["priority=1,actions=NORMAL"];
        self.lab.ofctl_on("br-ex", &["add-flow"], &other).unwrap();
        let theirs = ["cookie=0xdeff105/-1"];
        self.lab.ofctl_on("br-ex", &["del-flows"], &theirs).unwrap();
    }

    /// Whether the followers' requests go to an agent.
    pub fn has_lease(&self) -> bool {
        let flows = self.lab.flows("br-ex").unwrap();
        flows.iter().any(|flow| flow.contains(" table=54,"))
    }

    /// Waits until the resolver's lease is there or gone, also in the datapath. Returns how long the bridge took.
    pub fn wait_for_lease(&self, is_held: bool) -> Duration {
        let start = Instant::now();
        let is_so = || (self.has_lease() == is_held).then_some(()).ok_or(!is_held);
        wait_until(TIMEOUT, "the lease to come or go", is_so).unwrap();
        let waited = start.elapsed();
        self.lab.sync_datapath().unwrap();
        waited
    }

    /// Our flows on br-ex.
    pub fn our_flows(&self) -> Vec<String> {
        let flows = self.lab.flows("br-ex").unwrap();
        flows
            .into_iter()
            .filter(|flow| flow.contains(COOKIE))
            .collect()
    }
}

/// Another client that holds the mirror's lock.
pub struct Holder(Child);

impl Holder {
    /// `lock` waits for its turn, `steal` does not.
    pub fn start(rig: &Rig, how: &str) -> Self {
        let child = Command::new("ovsdb-client")
            .args([how, &rig.lab.southbound_remote()])
            .arg(lock_name("mirror", &rig.lab.chassis()))
            // It holds the lock until its input ends.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        Self(child)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _already_gone = self.0.kill();
        let _already_gone = self.0.wait();
    }
}

/// The first datapath counter that fits, in packets.
pub fn packets(rig: &Rig, kind: &str, decision: &str) -> u64 {
    let output = rig.datapath(&["stats", "--output", "json"]);
    let stats: Value = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    let uplink = rig.lab.uplink();
    let interfaces = stats.as_array().cloned().unwrap_or_default();
    let counters = interfaces
        .iter()
        .filter(|interface| interface["interface"] == *uplink);
    counters
        .flat_map(|interface| {
            interface["counters"]
                .as_array()
                .cloned()
                .unwrap_or_default()
        })
        .filter(|counter| counter["kind"] == kind && counter["decision"] == decision)
        .filter_map(|counter| counter["packets"].as_u64())
        .sum()
}

/// Milliseconds since the epoch.
pub fn now_ms() -> u64 {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    u64::try_from(now.as_millis()).unwrap()
}
