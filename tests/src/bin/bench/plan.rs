//! Chooses the lab sizes, round counts and timeouts for a benchmark run, based on `--quick` and
//! `--networks`. The comments refer to these [`crate::scenarios`] by name:
//!
//! * `churn`: the latency of a first ping while the bridge's flows are being replaced.
//! * `gateway`: the time that a gateway failover takes.
//! * `hosts`: a node that has learnt many external hosts.
//! * `nodes`: writing static MAC bindings for other nodes.
//! * `rest`: the agent's overhead on an idle node.

use std::time::Duration;

use neighsteer_tests::lab::{OvnVersion, Release};

/// Number of service addresses for measuring an idle node with services.
const SERVICES: u16 = 1_000;
/// Number of UDNs on the largest node.
const MAX_UDNS: u16 = 500;
/// Limits the cluster size that the `nodes` scenario derives from `--networks`.
const MAX_OTHER_NODES: u16 = 200;
/// Cluster sizes for the `nodes` scenario.
const CLUSTER_SIZES: [ClusterSize; 2] = [
    ClusterSize {
        followers: 50,
        other_nodes: 50,
    },
    ClusterSize {
        followers: 200,
        other_nodes: 200,
    },
];
/// Smaller sizes for OVN 23.03, where northd takes minutes to process a larger cluster.
const CLUSTER_SIZES_23_03: [ClusterSize; 3] = [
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
    pub(crate) udn_counts: Vec<u16>,
    /// UDN counts for `gateway`. Like `churn_udns`, this is a subset of `udn_counts`
    /// because each size takes minutes.
    gateway_udns: Vec<u16>,
    /// UDN counts for `churn`.
    churn_udns: Vec<u16>,
    /// The size of each lab in the `nodes` scenario.
    pub(crate) cluster_sizes: Vec<ClusterSize>,
    /// The size of each lab in the `rest` scenario.
    pub(crate) idle_labs: Vec<IdleLab>,
    /// Measurement window for each agent in `rest`. The baseline runs for half as long. Both are
    /// multiples of the 15 s between flow syncs, so that they include syncs at the same rate.
    pub(crate) idle_window: Duration,
    /// How many times the whole suite runs, each time with new labs.
    pub(crate) rounds: u8,
    /// How many turns each variant gets within a round, in scenarios that alternate them.
    pub(crate) turns: u8,
    /// Total number of pings of each kind in a round.
    pub(crate) ping_count: u16,
    /// The timeout for one scenario at one size.
    pub(crate) step_timeout: Duration,
    /// The timeout for the whole run.
    pub(crate) run_timeout: Duration,
}

impl Plan {
    /// Builds the plan. A non-empty `udn_counts` overrides the sizes for every scenario except
    /// `busy`.
    pub(crate) fn new(quick: bool, udn_counts: &[u16], ovn: OvnVersion, ovnkube: Release) -> Self {
        let cluster_sizes = match ovn {
            OvnVersion::V23_03 => &CLUSTER_SIZES_23_03[..],
            _ => &CLUSTER_SIZES,
        };
        let full = Self {
            quick,
            ovn,
            ovnkube,
            udn_counts: vec![5, 60, MAX_UDNS],
            gateway_udns: vec![60, MAX_UDNS],
            churn_udns: vec![60],
            cluster_sizes: cluster_sizes.to_vec(),
            idle_labs: vec![
                IdleLab::without_services(50),
                IdleLab::without_services(MAX_UDNS),
                IdleLab::with_services(50),
            ],
            idle_window: Duration::from_mins(1),
            rounds: 3,
            turns: 2,
            ping_count: 6,
            step_timeout: Duration::from_mins(20),
            run_timeout: Duration::from_hours(10),
        };

        let full_run_timeout = full.run_timeout;
        let plan = if quick {
            Self {
                udn_counts: vec![5, 60, 150],
                gateway_udns: vec![5, 150],
                cluster_sizes: vec![ClusterSize {
                    followers: 50,
                    other_nodes: 20,
                }],
                idle_labs: vec![IdleLab::without_services(50), IdleLab::with_services(50)],
                idle_window: Duration::from_secs(30),
                rounds: 1,
                turns: 1,
                ping_count: 3,
                step_timeout: Duration::from_mins(3),
                // Leave enough of the 10-minute budget to shut down the lab.
                run_timeout: Duration::from_secs(570),
                ..full
            }
        } else {
            full
        };
        if udn_counts.is_empty() {
            return plan;
        }

        // `--networks` replaces the default sizes.
        let mut udn_counts = udn_counts.to_vec();
        udn_counts.sort_unstable();
        udn_counts.dedup();
        let mut idle_labs: Vec<_> = udn_counts
            .iter()
            .map(|udns| IdleLab::without_services(*udns))
            .collect();
        if let Some(&fewest_udns) = udn_counts.first() {
            idle_labs.push(IdleLab::with_services(fewest_udns));
        }
        Self {
            idle_labs,
            gateway_udns: udn_counts.clone(),
            churn_udns: if quick {
                // Only the largest size.
                udn_counts.last().copied().into_iter().collect::<Vec<_>>()
            } else {
                udn_counts.clone()
            },
            cluster_sizes: udn_counts
                .iter()
                .map(|udns| ClusterSize {
                    followers: *udns,
                    other_nodes: (*udns).min(MAX_OTHER_NODES),
                })
                .collect(),
            udn_counts,
            step_timeout: Duration::from_mins(30),
            run_timeout: full_run_timeout,
            ..plan
        }
    }

    /// Returns the UDN counts at which `scenario` runs on the shared lab.
    pub(crate) fn sizes(&self, scenario: &str) -> &[u16] {
        match scenario {
            "frames" | "pings" => &self.udn_counts,
            "churn" => &self.churn_udns,
            "gateway" => &self.gateway_udns,
            // These run only at the largest size.
            "healing" | "hosts" | "start" => {
                self.udn_counts.last().map_or(&[], std::slice::from_ref)
            }
            _ => &[],
        }
    }
}
