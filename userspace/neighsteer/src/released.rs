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
}
