//! Simulates the flow manager of `ovnkube-node`, which periodically replaces all flows of the
//! external bridge.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::Lab;
use super::command::run_with_input;
use super::daemon::Process;
use super::error::{LabError, Result};
use super::flows::{BridgePorts, FlowSet, Priority, Table, render};
use super::network::{BRIDGE, BRIDGE_MAC, NODE_IPV4};

const COOKIE: &str = "cookie=0xdeff105";
const SERVICES_IPV4: &str = "10.96.0.0/16";
const SERVICES_IPV6: &str = "fd00:10:96::/112";
/// The cluster's pod network.
const PODS_IPV4: &str = "10.128.0.0/14";
/// Kubernetes' default range of node ports.
const NODE_PORTS: Range<usize> = 30_000..32_768;
/// The number of flows per NodePort service.
const FLOWS_PER_SERVICE: usize = 2;
/// The file in the lab directory that holds the manager's flows. Guarded by `LOCK_FILE`.
const FLOWS_FILE: &str = "manager.flows";
const LOCK_FILE: &str = "manager.lock";
/// The file in the lab directory that lists the port numbers the manager sets no-flood on.
const NO_FLOOD_FILE: &str = "manager.no-flood";
/// The `ovs-ofctl` arguments that `ovnkube-node` uses to replace flows.
pub(super) const REPLACE_FLOWS: [&str; 4] = ["-O", "OpenFlow13", "--bundle", "replace-flows"];
/// The minimum delay between replacements during churn, so that other threads can acquire the lock.
const MIN_PAUSE: Duration = Duration::from_millis(5);
/// How often `ovnkube-node` replaces the flows, in seconds.
const INTERVAL_SECS: &str = "15";
/// The shell script that implements the lab's manager. It runs as a separate process so that it
/// survives detaching the lab, and it keeps running while the switch is down.
///
/// Every interval it takes the lock, reinstalls `FLOWS_FILE` if that exists, and sets no-flood
/// again on the ports in `NO_FLOOD_FILE` that have lost it.
const SCRIPT: &str = r#"interval=$1 lock=$2 flows=$3 no_flood_file=$4 ofctl=$5 bridge=$6
shift 6
restore_no_flood() {
    [ -s "$no_flood_file" ] && read -r wanted <"$no_flood_file" || return
    "$ofctl" --timeout=60 dump-ports-desc "$bridge" | while read -r line; do
        case $line in
        *"): addr:"*) port=${line%%"("*} ;;
        config:*NO_FLOOD*) ;;
        config:*) case " $wanted " in *" $port "*) "$ofctl" --timeout=60 mod-port "$bridge" "$port" no-flood ;; esac ;;
        esac
    done
}
while sleep "$interval"; do
    { flock 9 && [ -e "$flows" ] && "$ofctl" --timeout=60 "$@" "$bridge" "$flows" && restore_no_flood; } 9>"$lock"
done"#;

impl Lab {
    pub(super) fn start_manager(&mut self) -> Result<()> {
        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT, "manager", INTERVAL_SECS]);
        command
            .args([LOCK_FILE, FLOWS_FILE, NO_FLOOD_FILE].map(|name| self.directory().join(name)));
        command.arg(self.programs.path("ovs-ofctl"));
        command.arg(self.management_remote(BRIDGE));
        command.args(REPLACE_FLOWS);
        command.envs(self.environment());
        let output = self.directory().join("manager.out");
        self.manager = Some(Process::spawn(command, self.directory(), &output)?);
        Ok(())
    }

    /// Replaces all flows on the bridge and saves them for the manager to reapply.
    pub(super) fn replace_and_persist_flows(&self, flows: &str) -> Result<()> {
        let _lock = lock(self.directory())?;
        let file = self.directory().join(FLOWS_FILE);
        fs::write(&file, flows).map_err(LabError::io("write", file.display()))?;
        self.replace_flows(flows)
    }

    /// Pauses the lab's manager until the next call to [`Lab::set_flows`].
    ///
    /// # Errors
    /// If the lab's directory cannot be written.
    pub fn pause_manager(&self) -> Result<()> {
        let _lock = lock(self.directory())?;
        let file = self.directory().join(FLOWS_FILE);
        match fs::remove_file(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(LabError::io("remove", file.display())),
        }
    }

    /// Configures the manager to restore no-flood on `ports` after every flow replacement.
    pub(super) fn persist_no_flood_ports(
        &self,
        ports: impl IntoIterator<Item = u32>,
    ) -> Result<()> {
        let _lock = lock(self.directory())?;
        let mut line = ports
            .into_iter()
            .map(|port| port.to_string())
            .collect::<Vec<_>>()
            .join(" ");
        if !line.is_empty() {
            line.push('\n');
        }
        let file = self.directory().join(NO_FLOOD_FILE);
        fs::write(&file, line).map_err(LabError::io("write", file.display()))
    }

    /// Renders a full ovnkube flow table in `ovs-ofctl` syntax, one flow per line.
    ///
    /// This extends [`FlowSet::Legacy`] with service, egress IP, hairpin and encapsulation flows
    /// (priorities 9 to 700, tables 0 to 7).
    ///
    /// # Errors
    /// If a port is missing.
    pub fn manager_flows(&self) -> Result<String> {
        self.manager_flows_padded_to(0)
    }

    /// Like `manager_flows`, but adds services until the number of flows reaches `at_least`.
    ///
    /// # Errors
    /// If a port is missing.
    pub fn manager_flows_padded_to(&self, at_least: usize) -> Result<String> {
        let ports = self.bridge_ports()?;
        let mut flows = render(FlowSet::Legacy, &ports);
        add_feature_flows(&mut flows, &ports);
        let missing = at_least.saturating_sub(flows.lines().count());
        for service in 0..missing.div_ceil(FLOWS_PER_SERVICE) {
            add_node_port_flows(&mut flows, &ports, service);
        }
        Ok(flows)
    }

    /// Pauses the lab's own manager and starts one that installs `flows` immediately and again
    /// every `interval`. Each replacement removes all other flows from the bridge.
    ///
    /// # Errors
    /// If Open vSwitch rejects the flows.
    pub fn spawn_manager(&self, flows: String, interval: Duration) -> Result<Manager> {
        self.pause_manager()?;
        self.replace_flows(&flows)?;
        let replace = self.replacer();
        let initial_replacements = 1;
        Manager::spawn(initial_replacements, move |stop_rx, replacements| {
            while stop_rx.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                replace(&flows)?;
                replacements.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        })
    }

    /// Replaces the flows up to `per_second` times per second, as `ovnkube-node` does while
    /// services or endpoints are changing.
    ///
    /// Each replacement installs the flows from the last [`Lab::set_flows`] call, plus one flow
    /// that differs every time and is removed when the churn stops. [`Lab::pause_manager`] also
    /// pauses the churn.
    ///
    /// # Errors
    /// If the rate is 0, or a port is missing.
    pub fn churn(&self, per_second: u32) -> Result<Manager> {
        let interval = Duration::from_secs(1)
            .checked_div(per_second)
            .ok_or_else(|| LabError::Other("the churn rate must be positive".to_owned()))?;
        let directory = self.directory().to_owned();
        let replace = self.replacer();
        let uplink = self.bridge_ports()?.uplink;
        // Returns `false` if the manager is paused.
        let replace_with_extra = move |extra_flows: &str| -> Result<bool> {
            let _lock = lock(&directory)?;
            match fs::read_to_string(directory.join(FLOWS_FILE)) {
                Ok(flows) => replace(&(flows + extra_flows)).map(|()| true),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
                Err(error) => Err(LabError::io("read", FLOWS_FILE)(error)),
            }
        };
        let initial_replacements = 0;
        Manager::spawn(initial_replacements, move |stop_rx, replacements| {
            for port in NODE_PORTS.cycle() {
                let start = Instant::now();
                let service_flow = format!(
                    "cookie=0x5e01,priority=110,in_port={uplink},tcp,tp_dst={port},actions=LOCAL\n"
                );
                if replace_with_extra(&service_flow)? {
                    replacements.fetch_add(1, Ordering::Relaxed);
                }
                let pause = interval.saturating_sub(start.elapsed()).max(MIN_PAUSE);
                if stop_rx.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            // Remove the last service flow.
            replace_with_extra("").map(drop)
        })
    }

    /// Returns a closure that replaces all flows on the bridge and can be moved to another thread.
    fn replacer(&self) -> impl Fn(&str) -> Result<()> + use<> {
        let remote = self.management_remote(BRIDGE);
        let environment = self.environment();
        let program = self.programs.path("ovs-ofctl");
        move |flows| {
            let mut command = Command::new(&program);
            command.envs(environment.clone());
            command.args(REPLACE_FLOWS).args([&remote, "-"]);
            run_with_input(&mut command, flows).map(drop)
        }
    }
}

/// Acquires the manager lock, waiting for any replacement in progress. Further replacements are
/// blocked until the file is dropped.
fn lock(directory: &Path) -> Result<File> {
    let path = directory.join(LOCK_FILE);
    File::create(&path)
        .and_then(|file| file.lock().map(|()| file))
        .map_err(LabError::io("lock", path.display()))
}

/// A running flow manager. Dropping it stops its thread.
#[derive(Debug)]
pub struct Manager {
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<Result<()>>>,
    replacements: Arc<AtomicU32>,
}

impl Manager {
    fn spawn(
        initial_replacements: u32,
        work: impl FnOnce(&Receiver<()>, &AtomicU32) -> Result<()> + Send + 'static,
    ) -> Result<Self> {
        let (stop, stop_rx) = channel();
        let replacements = Arc::new(AtomicU32::new(initial_replacements));
        let counter = Arc::clone(&replacements);
        let thread = thread::Builder::new()
            .name("manager".to_owned())
            .spawn(move || work(&stop_rx, &counter))
            .map_err(LabError::io("start", "the manager's thread"))?;
        Ok(Self {
            stop: Some(stop),
            thread: Some(thread),
            replacements,
        })
    }

    /// Returns the number of replacements so far.
    #[must_use]
    pub(crate) fn replacements(&self) -> u32 {
        self.replacements.load(Ordering::Relaxed)
    }

    /// Stops the manager. Returns the number of replacements, including the initial one.
    ///
    /// # Errors
    /// If Open vSwitch rejected a replacement.
    pub fn stop(mut self) -> Result<u32> {
        self.shut_down()
    }

    fn shut_down(&mut self) -> Result<u32> {
        // Closing the channel stops the thread.
        drop(self.stop.take());
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(result)) => result.map(|()| self.replacements()),
            Some(Err(_)) | None => Err(LabError::Other(
                "the manager's thread panicked or was already stopped".to_owned(),
            )),
        }
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        if self.thread.is_some() {
            drop(self.shut_down());
        }
    }
}

/// Adds ovnkube's flows for services, egress IPs, hairpin traffic, BFD and Geneve.
fn add_feature_flows(flows: &mut String, ports: &BridgePorts) {
    let mac = BRIDGE_MAC;
    let uplink = ports.uplink;
    let mut add = |Table(table), Priority(priority), match_and_actions: &str| {
        let _ = writeln!(
            flows,
            "{COOKIE},table={table},priority={priority},{match_and_actions}"
        );
    };

    // Traffic from each gateway router: ICMP "too big" errors (priority 700), BFD (650), hairpin
    // traffic (500), unknown services (115), egress IPs (105) and pod traffic without SNAT (103).
    for (network, port) in &ports.patches {
        let from = format!("in_port={port}");
        add(
            Table(0),
            Priority(700),
            &format!("{from},icmp,icmp_type=3,icmp_code=4,nw_dst=172.18.0.9,actions=drop"),
        );
        add(
            Table(0),
            Priority(700),
            &format!("{from},icmp6,icmpv6_type=2,ipv6_dst=fd00:18::9,actions=drop"),
        );
        add(
            Table(0),
            Priority(650),
            &format!("{from},dl_src={mac},udp,tp_dst=3784,actions=output:{uplink}"),
        );
        add(
            Table(0),
            Priority(500),
            &format!(
                "{from},ip,nw_dst=169.254.0.2,nw_src={NODE_IPV4},\
                 actions=ct(commit,zone=64001,nat(dst={NODE_IPV4}),table=4)"
            ),
        );
        add(
            Table(0),
            Priority(500),
            &format!(
                "{from},ip,nw_src={SERVICES_IPV4},nw_dst=169.254.0.0/17,actions=ct(zone=64001,nat,table=3)"
            ),
        );
        add(
            Table(0),
            Priority(115),
            &format!("{from},ip,nw_dst={SERVICES_IPV4},actions=drop"),
        );
        add(
            Table(0),
            Priority(115),
            &format!("{from},ipv6,ipv6_dst={SERVICES_IPV6},actions=drop"),
        );
        let egress = format!(
            "ct(commit,zone=64000,nat(src=172.18.0.200),exec(set_field:{:#x}->ct_mark)),output:{uplink}",
            network.conntrack_mark()
        );
        add(
            Table(0),
            Priority(105),
            &format!("{from},dl_src={mac},pkt_mark=0xc351,ip,actions={egress}"),
        );
        add(
            Table(0),
            Priority(103),
            &format!("{from},ip,nw_src={PODS_IPV4},actions=drop"),
        );
    }
    let Some((_, default_patch)) = ports.patches.first() else {
        return;
    };

    // Traffic from the host to the masquerade address and to services.
    add(
        Table(0),
        Priority(500),
        "in_port=LOCAL,ip,nw_dst=169.254.0.1,actions=ct(zone=64002,nat,table=5)",
    );
    add(
        Table(0),
        Priority(500),
        &format!(
            "in_port=LOCAL,ip,nw_dst={SERVICES_IPV4},\
             actions=ct(commit,zone=64001,nat(src=169.254.0.2),table=2)"
        ),
    );
    add(
        Table(0),
        Priority(500),
        &format!(
            "in_port=LOCAL,ipv6,ipv6_dst={SERVICES_IPV6},\
             actions=ct(commit,zone=64001,nat(src=fd69::2),table=2)"
        ),
    );

    // Inbound pod traffic, Geneve (port 6081), fragments and BFD (port 3784).
    add(
        Table(0),
        Priority(300),
        &format!("in_port={uplink},ip,nw_dst=10.128.7.0/24,actions=output:{default_patch}"),
    );
    add(
        Table(0),
        Priority(205),
        &format!("in_port={uplink},dl_dst={mac},udp,tp_dst=6081,actions=output:LOCAL"),
    );
    add(
        Table(0),
        Priority(200),
        &format!("in_port={uplink},udp,tp_dst=6081,actions=NORMAL"),
    );
    add(
        Table(0),
        Priority(200),
        &format!("in_port=LOCAL,udp,tp_dst=6081,actions=output:{uplink}"),
    );
    add(
        Table(0),
        Priority(110),
        &format!("in_port={uplink},ip,nw_frag=yes,actions=ct(table=0,zone=64004)"),
    );
    add(
        Table(1),
        Priority(13),
        &format!("in_port={uplink},udp,tp_dst=3784,actions=output:{default_patch},output:LOCAL"),
    );

    // Tables 2 to 7 forward service and hairpin traffic after NAT.
    add(Table(2), Priority(200), "actions=drop");
    add(
        Table(2),
        Priority(100),
        &format!("actions=set_field:{mac}->eth_dst,output:{default_patch}"),
    );
    add(
        Table(3),
        Priority(0),
        &format!(
            "actions=move:NXM_OF_ETH_DST[]->NXM_OF_ETH_SRC[],set_field:{mac}->eth_dst,output:LOCAL"
        ),
    );
    add(
        Table(4),
        Priority(0),
        "ip,actions=ct(commit,zone=64002,nat(src=169.254.0.1),table=3)",
    );
    add(
        Table(5),
        Priority(0),
        "ip,actions=ct(commit,zone=64001,nat,table=2)",
    );
    add(
        Table(6),
        Priority(100),
        &format!("actions=output:{default_patch}"),
    );
    add(Table(7), Priority(100), &format!("actions=output:{uplink}"));
}

/// Adds the inbound flow and the reply flow of one NodePort service.
fn add_node_port_flows(flows: &mut String, ports: &BridgePorts, service: usize) {
    let Some((_, default_patch)) = ports.patches.first() else {
        return;
    };
    let mac = BRIDGE_MAC;
    let uplink = ports.uplink;
    // Once the node ports are used up, further services use the next protocol.
    let node_port = NODE_PORTS.start + service % NODE_PORTS.len();
    let protocol = ["tcp", "udp", "sctp"].get(service / NODE_PORTS.len());
    let Some(protocol) = protocol else {
        return;
    };
    // Each service has its own cookie.
    let cookie = 0x5e00_0000_0000 + service;
    let prefix = format!("cookie={cookie:#x},table=0,priority=110");
    let _ = writeln!(
        flows,
        "{prefix},in_port={uplink},{protocol},nw_dst={NODE_IPV4},tp_dst={node_port},\
         actions=ct(commit,zone=64003,nat(dst={NODE_IPV4}),table=6)"
    );
    let _ = writeln!(
        flows,
        "{prefix},in_port={default_patch},dl_src={mac},{protocol},nw_src={NODE_IPV4},tp_src={node_port},\
         actions=ct(commit,zone=64003,nat,table=7)"
    );
}
