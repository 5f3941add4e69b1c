//! The sizes, rounds and timeouts of a run.

use std::time::Duration;

use neighsteer_tests::lab::{OvnVersion, Release};

/// The service addresses of one lab in `rest`.
const SERVICES: u16 = 1_000;
/// The UDNs of the largest node.
const MAX_UDNS: u16 = 500;
/// Followers and other nodes of the scenario `nodes`.
const NODES: [(u16, u16); 2] = [(50, 50), (200, 200)];
/// Smaller sizes for OVN 23.03, whose northd takes minutes with more rows.
const NODES_23_03: [(u16, u16); 3] = [(50, 20), (50, 50), (100, 50)];

/// What a run measures.
pub(crate) struct Plan {
    pub(crate) quick: bool,
    pub(crate) ovn: OvnVersion,
    pub(crate) ovnkube: Release,
    /// Numbers of UDNs, one lab each.
    pub(crate) networks: Vec<u16>,
    /// The sizes for `gateway`. Like `loads` and `rows`, it is a subset, because each size takes minutes.
    gateway: Vec<u16>,
    /// The sizes at which `churn` runs, and `pings` also measures under load.
    loads: Vec<u16>,
    rows: Vec<u16>,
    /// The release, followers and other nodes for `nodes`, one lab each.
    pub(crate) nodes: Vec<(OvnVersion, u16, u16)>,
    /// The networks, and as many nodes, of the large cluster in `zone`.
    pub(crate) zone: u16,
    /// The UDNs and service addresses for `rest`, one lab each.
    pub(crate) rest: Vec<(u16, u16)>,
    /// For how long `rest` measures an agent. Half of it is a multiple of the manager's 15 s.
    pub(crate) rest_window: Duration,
    pub(crate) rounds: u8,
    /// Pings of each kind, over all rounds.
    pub(crate) pings: u16,
    /// Numbers of neighbours for `rows`.
    pub(crate) neighbours: &'static [u8],
    /// How much faster than on a node rows age in `rows`, and for how long it measures.
    pub(crate) speedup: u32,
    pub(crate) window: Duration,
    /// The timeout for one scenario at one size.
    pub(crate) step_timeout: Duration,
    pub(crate) run_timeout: Duration,
}

impl Plan {
    /// If `networks` is not empty, it replaces the sizes of every scenario but `zone`.
    pub(crate) fn new(quick: bool, networks: &[u16], ovn: OvnVersion, ovnkube: Release) -> Self {
        let nodes = match ovn {
            OvnVersion::V23_03 => &NODES_23_03[..],
            _ => &NODES,
        };
        let full = Self {
            quick,
            ovn,
            ovnkube,
            networks: vec![5, 60, MAX_UDNS],
            gateway: vec![60, MAX_UDNS],
            // With 500, each load has the reference mirror write 25,000 rows, again and again: that takes longer than all the rest.
            loads: vec![60],
            // With 500, OVN 26.03 would send about 800 probes a second at this speedup. `hosts` covers that size.
            rows: vec![60],
            nodes: nodes
                .iter()
                .map(|&(followers, nodes)| (ovn, followers, nodes))
                .collect(),
            zone: 500,
            rest: vec![(50, 0), (MAX_UDNS, 0), (50, SERVICES)],
            rest_window: Duration::from_mins(1),
            rounds: 2,
            pings: 6,
            neighbours: &[10],
            speedup: 10,
            window: Duration::from_secs(30),
            step_timeout: Duration::from_mins(20),
            run_timeout: Duration::from_hours(10),
        };
        let run_timeout = full.run_timeout;
        let plan = if quick {
            Self {
                networks: vec![5, 60, 150],
                gateway: vec![5, 150],
                loads: vec![60],
                rows: vec![60, 150],
                nodes: vec![(ovn, 50, 20)],
                rest: vec![(50, 0), (50, SERVICES)],
                rest_window: Duration::from_secs(30),
                rounds: 1,
                pings: 3,
                speedup: 30,
                window: Duration::from_secs(6),
                step_timeout: Duration::from_mins(3),
                // The rest of the 10 minutes is for stopping the lab.
                run_timeout: Duration::from_secs(570),
                ..full
            }
        } else {
            full
        };
        if networks.is_empty() {
            return plan;
        }
        let mut networks = networks.to_vec();
        networks.sort_unstable();
        networks.dedup();
        let mut rest: Vec<_> = networks.iter().map(|udns| (*udns, 0)).collect();
        rest.extend(networks.first().map(|udns| (*udns, SERVICES)));
        Self {
            rest,
            gateway: networks.clone(),
            loads: if quick {
                networks.last().copied().into_iter().collect::<Vec<_>>()
            } else {
                networks.clone()
            },
            rows: networks.clone(),
            nodes: networks
                .iter()
                .map(|udns| (ovn, *udns, (*udns).min(200)))
                .collect(),
            networks,
            step_timeout: Duration::from_mins(30),
            run_timeout,
            ..plan
        }
    }

    /// The numbers of UDNs at which a scenario runs on the shared lab.
    pub(crate) fn sizes(&self, scenario: &str) -> &[u16] {
        match scenario {
            "frames" | "pings" | "files" => &self.networks,
            "churn" => &self.loads,
            "rows" => &self.rows,
            "gateway" => &self.gateway,
            "healing" | "hosts" | "start" => self.networks.last().map_or(&[], std::slice::from_ref),
            _ => &[],
        }
    }

    /// Whether `pings` also measures under load at this size.
    pub(crate) fn has_load_at(&self, networks: u16) -> bool {
        self.loads.contains(&networks)
    }
}

/// How many of the UDNs send traffic in `rows`: a tenth.
pub(crate) fn active_udns(networks: u16) -> u16 {
    networks.div_ceil(10)
}
