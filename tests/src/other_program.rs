//! Another vendor's tc program on a lab's uplink. It passes every packet, and ends the chain.

use aya::programs::{
    LinkOrder, TcAttachType,
    tc::{NlOptions, TcAttachOptions, qdisc_add_clsact},
};
use serde_json::Value;

use crate::{
    kernel::{BENCH, Programs},
    rig::Rig,
};

/// The program's name.
pub const NAME: &str = "tc_pass";

/// The program stays attached until this is dropped.
pub struct OtherProgram(#[expect(dead_code, reason = "it owns the link")] Programs);

impl OtherProgram {
    /// Puts the program first in a TCX hook.
    pub fn first(rig: &Rig, hook: TcAttachType) -> Self {
        Self::attach(rig, hook, TcAttachOptions::TcxOrder(LinkOrder::first()))
    }

    /// Adds the program as a filter of priority 1, in a clsact qdisc that is added if it is missing.
    pub fn as_filter(rig: &Rig, hook: TcAttachType) -> Self {
        let add_qdisc = || qdisc_add_clsact(&rig.lab.uplink()).is_ok();
        rig.lab.node_netns().enter(add_qdisc).unwrap();
        let options = NlOptions {
            priority: 1,
            ..NlOptions::default()
        };
        Self::attach(rig, hook, TcAttachOptions::Netlink(options))
    }

    fn attach(rig: &Rig, hook: TcAttachType, options: TcAttachOptions) -> Self {
        let mut programs = Programs::open_unconfigured(BENCH).unwrap();
        let program = programs.load_tc(NAME).unwrap();
        let attach = || program.attach_with_options(&rig.lab.uplink(), hook, options);
        rig.lab.node_netns().enter(attach).unwrap().unwrap();
        Self(programs)
    }
}

/// Waits until the status says why the uplink's packets are hidden, and returns that.
pub fn wait_until_hidden(rig: &Rig) -> String {
    rig.wait_for_status("packets to count as hidden", |status| {
        Some(status["datapath"][0]["hidden"].as_str()?.to_owned())
    })
}

/// Asserts that the agent has never opened an incident.
#[track_caller]
pub fn assert_no_incident_so_far(rig: &Rig) {
    let (report, _) = rig.query_json(&["incidents", "--all"]);
    let lists = ["open", "over"].map(|key| report[key].as_array().unwrap().as_slice());
    assert_eq!(lists.concat(), [] as [Value; 0]);
}
