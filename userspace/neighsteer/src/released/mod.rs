//! Backwards compatibility for the public API. Re-exports moved items under their old paths, and
//! retains released items that the agent no longer uses.
//!
//! Each inline module here is re-exported by the module that used to define its items. The names in
//! this file are frozen, and most have clearer replacements.

mod agent_methods;
mod bindings_command_methods;
pub(crate) mod config;
mod packet_ins;
mod state_methods;
pub mod status;

pub(crate) mod root {
    pub use neighsteer_ovn::{book, incidents, relay, why};
}

pub(crate) mod agent {
    pub use crate::agent::errors::format_error_chain as chain;

    /// The legacy API for ARP and NDP packet-ins. The agent no longer uses it.
    pub mod questions {
        use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

        pub use crate::relay::{NeighborRequest as Question, RequestsByPort as Asked};
        use crate::{
            ids::OfPort,
            openflow::Switch,
            relay::Offer,
            released::packet_ins::{PacketInEvent, PacketIns},
        };

        /// An ARP reply or NA for followers, built from the source router's `MAC_Binding` row.
        #[derive(Debug)]
        pub struct Answer {
            /// Ignored. Replies are sent to all waiting followers.
            pub to: OfPort,
            /// The neighbour.
            pub ip: IpAddr,
            /// The ARP reply or NA.
            pub frame: Vec<u8>,
        }

        /// An event on a bridge: either ARP requests or NS from followers, or a change in packet-in
        /// connectivity.
        #[derive(Debug)]
        pub enum News {
            /// Followers have sent ARP requests or NS.
            Asked(Arc<str>, Asked),
            /// The bridge's packet-in connections are up again (`true`), or have been down for 15 s
            /// (`false`).
            Heard(Arc<str>, bool),
        }

        /// The packet-in connections of all bridges.
        #[derive(Debug)]
        pub struct Questions(PacketIns);

        impl Questions {
            /// Creates an empty set. Call `listen` to open connections.
            #[must_use]
            pub fn new(switch: &Switch) -> Self {
                Self(PacketIns::new(switch))
            }

            /// Connects to `bridges` in the background and disconnects from all other bridges.
            pub fn listen(&mut self, bridges: &BTreeSet<Arc<str>>) {
                self.0.listen(bridges);
            }

            /// Queues a reply as [`Offer::Known`]. It is only delivered while the reply rate is
            /// high enough that our packet-in meter might drop the real reply.
            pub fn answer(&self, bridge: &str, answer: Answer) {
                self.0
                    .offer(bridge, [Offer::Known(answer.ip, answer.frame.into())]);
            }

            /// Returns `false` if the bridge's packet-in connections have been reported down, and
            /// `true` otherwise, including for unknown bridges.
            #[must_use]
            pub fn are_heard(&self, bridge: &str) -> bool {
                self.0.is_connected(bridge)
            }

            /// Waits for the next batch of requests or change in connectivity. This method is
            /// cancel safe.
            pub async fn next(&mut self) -> News {
                match self.0.next().await {
                    PacketInEvent::Requests(bridge, requests) => News::Asked(bridge, requests),
                    PacketInEvent::Connected(bridge, is_up) => News::Heard(bridge, is_up),
                }
            }
        }
    }

    pub use super::config::AgentConfig;
    pub use crate::agent::{
        api::metrics, api::socket as control, api::status, bindings::mirrors as mirroring,
        bindings::node_ips as node_bindings, bindings::static_rows, db::conditions as covered,
        db::connect as databases, db::locks as database_locks, dpu::representors as host_side,
        ebpf::attach as attachments, ebpf::drop_support as dropping, monitor as neighbours,
        process::lock, process::watchdog, steering::reconcile as converge,
    };

    /// Runs the agent until `shutdown` completes. Its flows, no-flood flags, database rows and
    /// pinned eBPF programs are left in place.
    ///
    /// # Errors
    /// Fails if the agent cannot start or a background task exits.
    pub async fn run(
        config: AgentConfig,
        shutdown: impl Future<Output = ()>,
    ) -> anyhow::Result<()> {
        let config = config.to_config();
        // An agent that expects a successor leaves its flows and flags in place.
        let has_successor = || true;
        crate::agent::run_with(
            config,
            crate::cli::commands::why::run_passive,
            shutdown,
            has_successor,
        )
        .await
    }

    /// Re-exports `refuse_managed` under its former module path, for compatibility.
    pub mod managed {
        pub use crate::agent::steering::reconcile::refuse_managed;
    }

    /// Re-exports the tc drop support checks under their former module path, for compatibility.
    pub mod marking {
        pub use crate::agent::ebpf::drop_support::{drops_in_vain, warn_of_drops_in_vain};
    }
}

pub(crate) mod cli {
    #[doc(hidden)]
    pub use crate::cli::main_with_commit as main_of;
    pub use crate::cli::{
        args::policy,
        commands::{bindings, datapath},
    };

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod agent {
        pub use crate::cli::{
            args::agent::AgentSettings, args::agent::HookArg, args::agent::MirrorArgs,
            commands::agent::AgentArgs,
        };
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod audit {
        pub use crate::cli::commands::audit::AuditArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod classify {
        pub use crate::cli::commands::classify::ClassifyArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod cleanup {
        pub use crate::cli::commands::cleanup::CleanupArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod connection {
        pub use crate::cli::{
            args::connection::ConnectionArgs, args::connection::StateArgs, args::policy::BpffsArgs,
        };
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod doctor {
        pub use crate::cli::commands::doctor::DoctorArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod flows {
        pub use crate::cli::commands::flows::FlowsArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod host {
        pub use crate::cli::args::host::HostArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod nodes {
        pub use crate::cli::args::nodes::NodeArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod pause {
        pub use crate::cli::commands::pause::PauseArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod status {
        pub use crate::cli::commands::status::StatusArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod topology {
        pub use crate::cli::commands::topology::TopologyArgs;
    }

    /// Re-exports command-line argument types under their former module path, for compatibility.
    pub mod trace {
        pub use crate::cli::commands::trace::TraceArgs;
    }
}

pub(crate) mod output {
    use crate::cli::{
        commands::datapath::{StatsArgs, run_stats},
        output::{Finding, Format, print},
    };

    /// Standard output, and the requested format.
    pub struct Output<'a> {
        /// Text or JSON.
        pub format: Format,
        /// The destination.
        pub writer: &'a mut dyn std::io::Write,
    }

    /// Prints the counters: a table, or a JSON array with an object for each interface.
    ///
    /// # Errors
    /// Fails if nothing is attached to the requested interface, or if the counters cannot be read
    /// or printed.
    pub fn stats(args: &StatsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
        run_stats(args, &mut print::Output::new(output.format, output.writer))
    }
}

pub(crate) mod metrics {
    use crate::agent::api::metrics::{METRICS, Metric};

    /// The metrics exposed by the earliest releases.
    pub const ALL: [Metric; 26] = *METRICS.first_chunk().unwrap();
}

pub(crate) mod monitor {
    pub use crate::agent::monitor::{
        AgentView as Known, NeighbourMonitor as Neighbours, PollResult as Brought,
    };
    use crate::{
        agent::monitor::{
            AgentView, NeighbourMonitor, PollResult, Reading, SwitchStats, resubmits::MissedRouters,
        },
        incidents::{AgentMode, Incident, ListedNeighbour},
        rows::Rows,
        topology::Topology,
    };

    /// Builds the Kubernetes event for an incident starting (a warning) or ending on `node`.
    #[must_use]
    pub fn event_of(incident: &Incident, node: &str) -> crate::sources::NodeEvent {
        crate::agent::monitor::node_event(&incident.clone().into(), node)
    }

    impl NeighbourMonitor {
        /// Waits until a background read (eBPF maps, FDBs and meters, or fan-out traces) completes
        /// or the next reads are due. This method is cancel safe.
        #[deprecated = "the agent drives the monitor itself"]
        pub async fn next(&mut self) -> PollResult {
            self.poller.next().await
        }

        /// Updates the monitored bridges from `topology`, then starts reading the eBPF maps, FDBs
        /// and meters and tracing the fan-out in the background.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn start(
            &mut self,
            topology: &Topology,
            rows: &Rows,
            is_steered: impl Fn(&str) -> bool,
        ) {
            self.start_reads(topology, rows, |bridge| {
                if is_steered(bridge) {
                    AgentMode::Steering {
                        limits_scans: false,
                    }
                } else {
                    AgentMode::Observing
                }
            });
        }

        /// The neighbours that were seen in ARP or NDP frames, or that routers have bindings for.
        #[deprecated = "the agent drives the monitor itself"]
        #[must_use]
        pub fn list(&self, view: AgentView<'_>) -> Vec<ListedNeighbour> {
            self.entries(view, &|_, _| None)
                .into_iter()
                .map(|entry| entry.listed)
                .collect()
        }

        /// Records a sample of the bridge FDBs and ovn-controller meters as evidence for incidents.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn looked(&mut self, stats: SwitchStats, rows: &Rows) {
            self.apply_switch_stats(stats, rows);
        }

        /// Records which gateway routers a trace did not reach, although the frame should be copied
        /// to all of them. Replaces the previous result.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn measured(&mut self, missed: MissedRouters) {
            self.set_missed_routers(missed);
        }

        /// Updates incidents from a reading of the eBPF maps. Returns the incidents that started or
        /// ended, subject to the log's rate limit.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn take(&mut self, reading: Reading, view: AgentView<'_>) -> Vec<Incident> {
            self.apply_counters(reading, view, &|_, _| None)
                .into_iter()
                .map(Into::into)
                .collect()
        }
    }
}

pub(crate) mod steering {
    pub use crate::agent::model::{Desired, DesiredBridge};
}

pub(crate) mod attach {
    pub use crate::agent::ebpf::attach::InterfacePeer as Behind;
}

pub(crate) mod connect {
    pub use crate::agent::db::connect::MonitoredDatabase as Followed;
}

pub(crate) mod mirrors {
    pub use crate::agent::bindings::mirrors::WriteEvent as Done;
}

pub(crate) mod sockets {
    pub use crate::agent::config::with_alternative_sockets as in_both_folders;
}

pub(crate) mod static_rows {
    pub use crate::agent::bindings::static_rows::WriteEvent as Done;
    pub use crate::agent::bindings::static_rows::missing_ports as orphans;
}

impl crate::agent::bindings::mirrors::Mirrors {
    /// Records a follower's ARP request or NS in the bridge's mirror, and returns the source's MAC
    /// for the neighbour if known. Returns `None` for repeated requests and probes, or if the
    /// follower already has a row.
    #[deprecated(note = "use `Mirror::request`")]
    pub fn ask(
        &mut self,
        bridge: &str,
        port: &str,
        request: crate::relay::NeighborRequest,
    ) -> Option<crate::ids::Mac> {
        let now = self.now();
        self.for_bridge_mut(bridge)?
            .request(port, request.ip, request.is_probe, now)
    }

    /// See [`Self::source_has_binding`].
    #[deprecated(note = "renamed to `source_has_binding`")]
    #[must_use]
    pub fn know(&self, ip: std::net::IpAddr) -> bool {
        self.source_has_binding(ip)
    }
}

impl crate::agent::model::Model {
    /// See [`Self::local_routers`].
    #[deprecated(note = "renamed to `local_routers`")]
    #[must_use]
    pub fn places(&self) -> &[crate::topology::LocalRouter] {
        self.local_routers()
    }
}

pub(crate) mod drop_support {
    pub use super::config::{
        warn_if_tc_cannot_drop, warn_if_tc_cannot_drop as warn_of_drops_in_vain,
        why_tc_cannot_drop, why_tc_cannot_drop as drops_in_vain,
    };
}
