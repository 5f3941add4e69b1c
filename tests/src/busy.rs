//! Simulates a busy node by keeping many datapath flows alive, and measures the resulting
//! revalidations and CPU time in ovs-vswitchd.

use std::{
    net::{Ipv4Addr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::{
    lab::{BRIDGE, Builder, Daemon, GATEWAY_MAC, Lab, MacBinding, Network, Release},
    rig::{Rig, STEER, eventually},
    southbound::now,
    stream::with_background_task,
};

/// Networks that need a pod: the default network, plus five UDNs that send packets to hosts they
/// have not contacted before.
pub const PODS: [u16; 6] = [0, 1, 2, 3, 4, 5];

const FIRST_HOST: Ipv4Addr = Ipv4Addr::new(172, 18, 64, 1);
const DISCARD_PORT: u16 = 9;
/// Interval between packets on each live flow. This is half the datapath's idle timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between first contacts, i.e. a UDN's first packet to a host.
const CONTACT_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum phase duration. The first-contact phase needs one new host per second.
const MAX_PHASE_SECONDS: u32 = 60;

/// Which routers start with MAC bindings for the hosts that they contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialRows {
    /// Only the default network's router, as with steering.
    SourceOnly,
    /// The UDNs' routers too, as without an agent.
    AllRouters,
}

/// Work done by ovs-vswitchd during one phase.
#[derive(Clone, Copy, Debug)]
pub struct PhaseCost {
    /// Number of full datapath revalidations caused by flow table changes.
    pub revalidations: u32,
    /// CPU time across all threads.
    pub cpu: Duration,
}

/// The two phases of a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Phases {
    /// Steady state, with traffic on existing flows only.
    pub steady: PhaseCost,
    /// In addition, five UDNs each contact one host per second that the default network's router
    /// has already learnt.
    pub contacts: PhaseCost,
}

/// Sends continuous traffic from the default network's pod to many external hosts, creating one
/// datapath flow per host.
#[derive(Debug)]
pub struct BusyNode<'a> {
    lab: &'a Lab,
    hosts: Vec<Ipv4Addr>,
    /// One socket per network in [`PODS`], in the same order.
    pod_sockets: Vec<UdpSocket>,
    /// Keeps the hosts from answering with ICMP errors.
    _sink: UdpSocket,
}

impl<'a> BusyNode<'a> {
    /// Creates the hosts and inserts their MAC bindings.
    ///
    /// # Errors
    /// If a lab operation fails or a network in [`PODS`] is missing its pod.
    pub fn new(lab: &'a Lab, flows: u32, initial_rows: InitialRows) -> Result<Self> {
        ensure!(
            flows >= MAX_PHASE_SECONDS,
            "at least {MAX_PHASE_SECONDS} flows are needed, one for each host that the UDNs contact"
        );
        let external = lab.external_netns();
        external.ip("link set lo up\nroute replace local 172.18.64.0/18 dev lo\n")?;
        let hosts = (0..flows).map(|number| Ipv4Addr::from_bits(FIRST_HOST.to_bits() + number));
        let mut pod_sockets = Vec::new();
        for network in PODS.map(Network) {
            pod_sockets.push(
                lab.pod_netns(network)
                    .enter(|| UdpSocket::bind("0.0.0.0:0"))??,
            );
        }

        let node = Self {
            lab,
            hosts: hosts.collect(),
            pod_sockets,
            _sink: external.enter(|| UdpSocket::bind(("0.0.0.0", DISCARD_PORT)))??,
        };
        lab.clear_mac_bindings()?;
        node.insert_rows(Network::DEFAULT, flows)?;
        if initial_rows == InitialRows::AllRouters {
            let udns = PODS.into_iter().skip(1).map(Network);
            for network in udns {
                // Each UDN contacts one host per second, so it needs at most this many rows.
                node.insert_rows(network, MAX_PHASE_SECONDS)?;
            }
        }
        lab.sync()?;
        Ok(node)
    }

    /// Gives the network's router a MAC binding for each of the first `count` hosts.
    fn insert_rows(&self, network: Network, count: u32) -> Result<()> {
        let port = network.external_port();
        let bindings = self.lab.with_database(Daemon::Southbound, |southbound| {
            southbound.select(
                "Port_Binding",
                json!([["logical_port", "==", port]]),
                &["datapath"],
            )
        })?;
        let datapath = &bindings.first().context("the router has no port binding")?["datapath"];
        let inserts = self.hosts.iter().take(count.try_into()?).map(|host| {
            let row = json!({"logical_port": port, "datapath": datapath, "ip": host,
                "mac": GATEWAY_MAC.to_string(), "timestamp": now()});
            json!({"op": "insert", "table": "MAC_Binding", "row": row})
        });
        self.lab.with_database(Daemon::Southbound, |southbound| {
            southbound.transact(inserts.collect())
        })?;
        Ok(())
    }

    /// Fills the datapath, and measures both phases for `seconds` each.
    ///
    /// # Errors
    /// If a packet cannot be sent, or ovs-vswitchd does not answer.
    pub fn measure(&self, seconds: u32) -> Result<Phases> {
        ensure!(
            seconds <= MAX_PHASE_SECONDS,
            "a phase may last at most {MAX_PHASE_SECONDS} s"
        );
        let (send_result, phases) = with_background_task(
            |stop| self.keep_flows_alive(stop),
            || {
                // The first round of packets creates the datapath flows, and is not measured.
                thread::sleep(KEEPALIVE_INTERVAL);
                let steady = self.cost_during(|| {
                    // This sleep is the measurement window.
                    thread::sleep(Duration::from_secs(seconds.into()));
                    Ok(())
                })?;
                let contacts = self.cost_during(|| self.make_first_contacts(seconds))?;
                Ok(Phases { steady, contacts })
            },
        );
        send_result?;
        phases
    }

    fn keep_flows_alive(&self, stop: &AtomicBool) -> Result<()> {
        const BATCHES: u32 = 50;
        let socket = self.pod_sockets.first().context("the lab has no pod")?;
        let batches = self
            .hosts
            .chunks(self.hosts.len().div_ceil(BATCHES as usize));
        for hosts in batches.cycle() {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            for host in hosts {
                socket.send_to(&[0], (*host, DISCARD_PORT))?;
            }
            // Pace the packets evenly across the round.
            thread::sleep(KEEPALIVE_INTERVAL / BATCHES);
        }
        Ok(())
    }

    fn make_first_contacts(&self, seconds: u32) -> Result<()> {
        for host in self.hosts.iter().take(seconds.try_into()?) {
            let udn_sockets = self.pod_sockets.iter().skip(1);
            for socket in udn_sockets {
                socket.send_to(&[0], (*host, DISCARD_PORT))?;
                // Pace the first contacts.
                thread::sleep(CONTACT_INTERVAL);
            }
        }
        Ok(())
    }

    fn cost_during(&self, phase: impl FnOnce() -> Result<()>) -> Result<PhaseCost> {
        let revalidations_before = self.lab.coverage("rev_flow_table")?;
        let cpu_before = self.lab.cpu(Daemon::Vswitchd)?;
        phase()?;
        Ok(PhaseCost {
            revalidations: (self.lab.coverage("rev_flow_table")? - revalidations_before)
                .try_into()?,
            cpu: self.lab.cpu(Daemon::Vswitchd)?.saturating_sub(cpu_before),
        })
    }
}

/// Asserts that a steering agent triggers only a few revalidations on a small, busy node with 100
/// service addresses.
///
/// # Panics
/// If there are too many revalidations or a lab operation fails.
pub fn assert_few_revalidations(builder: Builder) {
    let builder = builder
        .release(Release::V1_3)
        .udns(5)
        .pods_on_networks(PODS);
    let rig = Rig::from_lab(builder.start().unwrap());
    let services: Vec<_> = (1..=100).map(|host| [172, 18, 200, host].into()).collect();
    rig.lab.set_flows_with_service(&services).unwrap();
    let live_flows = 100;
    let node = BusyNode::new(&rig.lab, live_flows, InitialRows::SourceOnly).unwrap();
    let agent = rig.agent(&STEER);
    rig.wait_for_bridge("the flows for services", |bridge| {
        bridge["service_addresses"] == 100
    });
    rig.wait_for_lookup(BRIDGE, "active");
    // If a new router announces itself before the agent's first lease, the bridge learns a flow in
    // table 52. That flow expires after 12 s, which is a cost of the start and not of steady traffic.
    rig.wait_for_lease();
    eventually("the learnt reply flows to expire", || {
        let flows = rig.lab.flows(BRIDGE).unwrap();
        let learnt = flows.into_iter().find(|flow| flow.contains(" table=52,"));
        learnt.map_or(Ok(()), Err)
    });

    let phase_seconds = 20;
    let phases = node.measure(phase_seconds).unwrap();
    println!("{phases:?}");
    // The limits allow for OVN-Kubernetes' periodic flow syncs. Each tries and fails to delete our
    // flows, which still registers as a flow table change. OVN also learns the pod's MAC once.
    // ovs-vswitchd's log shows which client has changed flows, and whether ovs-vswitchd has
    // stalled. A stall of over 2 s expires the resolver's lease, which is a change too.
    assert!(
        phases.steady.revalidations <= 3 && phases.contacts.revalidations <= 11,
        "too many revalidations: {phases:?}\n{}\n{}",
        agent.log(),
        rig.lab.daemon_log(Daemon::Vswitchd).unwrap()
    );

    // With the shared lookup, UDN routers use the default network's rows and need no copies.
    let rows = rig.lab.all_mac_bindings().unwrap();
    let is_copy = |row: &&MacBinding| {
        row.ip.starts_with("172.18.64.") && row.logical_port != Network::DEFAULT.external_port()
    };
    assert_eq!(
        rows.iter().find(is_copy),
        None,
        "a first contact must use the shared lookup"
    );
}
