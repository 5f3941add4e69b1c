//! Chooses the lab sizes, round counts and timeouts for a benchmark run, based on `--quick` and
//! `--networks`. Names such as `rest`, `rows` and `zone` are modules of [`crate::scenarios`].

use std::time::Duration;

use neighsteer_tests::lab::{OvnVersion, Release};

/// Number of service addresses in the `rest` lab that has services.
const SERVICES: u16 = 1_000;
/// Number of UDNs on the largest node.
const MAX_UDNS: u16 = 500;
/// Cluster sizes for the `nodes` scenario.
const NODES: [ClusterSize; 2] = [
    ClusterSize {
        followers: 50,
        other_nodes: 50,
    },
    ClusterSize {
        followers: 200,
        other_nodes: 200,
    },
];
/// Smaller sizes for OVN 23.03, where northd takes minutes to process more rows than this.
const NODES_23_03: [ClusterSize; 3] = [
    ClusterSize {
        followers: 50,
        other_nodes: 20,
    },
    ClusterSize {
        followers: 50,
        other_nodes: 50,
    },
    ClusterSize {
        followers: 100,
        other_nodes: 50,
    },
];

/// The size of a lab in the `nodes` scenario.
#[derive(Clone, Copy)]
pub(crate) struct ClusterSize {
    /// Number of UDN routers that receive copies of each MAC binding.
    pub(crate) followers: u16,
    pub(crate) other_nodes: u16,
}

/// The size of a lab in the `rest` scenario, which measures an idle node.
#[derive(Clone, Copy)]
pub(crate) struct IdleLab {
    pub(crate) udns: u16,
    pub(crate) services: u16,
}

impl IdleLab {
    fn without_services(udns: u16) -> Self {
        Self { udns, services: 0 }
    }

    fn with_services(udns: u16) -> Self {
        Self {
            udns,
            services: SERVICES,
        }
    }
}

/// Parameters for a benchmark run.
pub(crate) struct Plan {
    pub(crate) quick: bool,
    pub(crate) ovn: OvnVersion,
    pub(crate) ovnkube: Release,
    /// UDN counts to benchmark. Each runs in a separate lab.
    pub(crate) networks: Vec<u16>,
    /// UDN counts for `gateway`. Like `load_udns` and `rows_udns`, this is a subset of `networks`
    /// because each size takes minutes.
    gateway_udns: Vec<u16>,
    /// UDN counts for `churn` and for the under-load measurements in `pings`.
    load_udns: Vec<u16>,
    /// UDN counts for `rows`.
    rows_udns: Vec<u16>,
    /// The size of each lab in the `nodes` scenario.
    pub(crate) nodes: Vec<ClusterSize>,
    /// Cluster size for `zone`, used as both the network count and the node count.
    pub(crate) zone: u16,
    /// The size of each lab in the `rest` scenario.
    pub(crate) rest: Vec<IdleLab>,
    /// Measurement window for each agent in `rest`. Half the window is a multiple of the manager's
    /// 15 s sync interval.
    pub(crate) rest_window: Duration,
    /// How many times each measurement is taken.
    pub(crate) rounds: u8,
    /// Total number of pings of each kind across all rounds.
    pub(crate) pings: u16,
    /// Neighbour counts for the `rows` scenario.
    pub(crate) neighbours: &'static [u8],
    /// Factor by which `rows` accelerates ageing compared with a real node.
    pub(crate) speedup: u32,
    /// Measurement window for `rows`.
    pub(crate) window: Duration,
    /// The timeout for one scenario at one size.
    pub(crate) step_timeout: Duration,
    /// The timeout for the whole run.
    pub(crate) run_timeout: Duration,
}

impl Plan {
    /// Builds the plan. A non-empty `networks` overrides the sizes for every scenario except
    /// `zone`.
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
            gateway_udns: vec![60, MAX_UDNS],
            // At 500 UDNs, each load would make the reference mirror write 25,000 rows repeatedly,
            // which takes longer than the rest of the suite.
            load_udns: vec![60],
            // At 500 UDNs and this speedup, OVN 26.03 would send about 800 probes per second.
            // `hosts` covers that size instead.
            rows_udns: vec![60],
            nodes: nodes.to_vec(),
            zone: 500,
            rest: vec![
                IdleLab::without_services(50),
                IdleLab::without_services(MAX_UDNS),
                IdleLab::with_services(50),
            ],
            rest_window: Duration::from_mins(1),
            rounds: 2,
            pings: 6,
            neighbours: &[10],
            speedup: 10,
            window: Duration::from_secs(30),
            step_timeout: Duration::from_mins(20),
            run_timeout: Duration::from_hours(10),
        };

        let full_run_timeout = full.run_timeout;
        let plan = if quick {
            Self {
                networks: vec![5, 60, 150],
                gateway_udns: vec![5, 150],
                load_udns: vec![60],
                rows_udns: vec![60, 150],
                nodes: vec![ClusterSize {
                    followers: 50,
                    other_nodes: 20,
                }],
                rest: vec![IdleLab::without_services(50), IdleLab::with_services(50)],
                rest_window: Duration::from_secs(30),
                rounds: 1,
                pings: 3,
                speedup: 30,
                window: Duration::from_secs(6),
                step_timeout: Duration::from_mins(3),
                // Leave enough of the 10-minute budget to shut down the lab.
                run_timeout: Duration::from_secs(570),
                ..full
            }
        } else {
            full
        };
        if networks.is_empty() {
            return plan;
        }

        // `--networks` replaces the default sizes.
        let mut networks = networks.to_vec();
        networks.sort_unstable();
        networks.dedup();
        let mut rest: Vec<_> = networks
            .iter()
            .map(|udns| IdleLab::without_services(*udns))
            .collect();
        if let Some(&fewest_udns) = networks.first() {
            rest.push(IdleLab::with_services(fewest_udns));
        }
        Self {
            rest,
            gateway_udns: networks.clone(),
            load_udns: if quick {
                // Only the largest size.
                networks.last().copied().into_iter().collect::<Vec<_>>()
            } else {
                networks.clone()
            },
            rows_udns: networks.clone(),
            nodes: networks
                .iter()
                .map(|udns| ClusterSize {
                    followers: *udns,
                    other_nodes: (*udns).min(200),
                })
                .collect(),
            networks,
            step_timeout: Duration::from_mins(30),
            run_timeout: full_run_timeout,
            ..plan
        }
    }

    /// Returns the UDN counts at which `scenario` runs on the shared lab.
    pub(crate) fn sizes(&self, scenario: &str) -> &[u16] {
        match scenario {
            "frames" | "pings" | "files" => &self.networks,
            "churn" => &self.load_udns,
            "rows" => &self.rows_udns,
            "gateway" => &self.gateway_udns,
            // These run only at the largest size.
            "healing" | "hosts" | "start" => self.networks.last().map_or(&[], std::slice::from_ref),
            _ => &[],
        }
    }

    /// Whether `pings` also measures under load at this size.
    pub(crate) fn has_load_at(&self, networks: u16) -> bool {
        self.load_udns.contains(&networks)
    }
}

/// Returns the number of UDNs that send traffic in `rows` (10%, rounded up).
pub(crate) fn active_udns(networks: u16) -> u16 {
    networks.div_ceil(10)
}
