//! The paths under which earlier releases exported items that have moved since.

pub(crate) mod root {
    pub use neighsteer_ovn::book;
}

pub(crate) mod agent {
    pub use crate::agent::{
        api::metrics, api::socket as control, api::status, bindings::mirrors as mirroring,
        bindings::node_ips as node_bindings, bindings::packet_ins as questions,
        bindings::static_rows, db::conditions as covered, db::connect as databases,
        db::locks as database_locks, dpu::representors as host_side, ebpf::attach as attachments,
        ebpf::drop_support as dropping, monitor as neighbours, process::lock, process::watchdog,
        steering::reconcile as converge,
    };
}

pub(crate) mod cli {
    pub use crate::cli::{
        args::policy,
        commands::{bindings, datapath},
    };
}

pub(crate) mod monitor {
    pub use crate::agent::monitor::PollResult as Brought;
    use crate::{
        agent::monitor::{Known, Neighbours, Reading, SwitchStats, resubmits::Missed},
        incidents::Incident,
        rows::Rows,
        topology::Topology,
    };

    impl Neighbours {
        /// The result of the next background read. Cancel-safe.
        #[deprecated = "the agent drives the monitor itself"]
        pub async fn next(&mut self) -> Brought {
            self.poller.next().await
        }

        /// Starts the background reads.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn start(
            &mut self,
            topology: &Topology,
            rows: &Rows,
            is_steered: impl Fn(&str) -> bool,
        ) {
            self.start_reads(topology, rows, is_steered);
        }

        /// Applies the FDBs and meters.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn looked(&mut self, look: SwitchStats, rows: &Rows) {
            self.apply_switch_stats(look, rows);
        }

        /// Applies a trace of the fan-out.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn measured(&mut self, missed: Missed) {
            self.apply_trace(missed);
        }

        /// Applies the counters, and returns the incidents that have started or ended.
        #[deprecated = "the agent drives the monitor itself"]
        pub fn take(&mut self, reading: Reading, known: Known<'_>) -> Vec<Incident> {
            self.apply_counters(reading, known)
        }
    }
}

pub(crate) mod steering {
    pub use crate::agent::model::{Desired, DesiredBridge};
}

pub(crate) mod static_rows {
    pub use crate::agent::bindings::static_rows::missing_ports as orphans;
}
