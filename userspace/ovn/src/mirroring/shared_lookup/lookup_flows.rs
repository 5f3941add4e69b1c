//! Builds the flows that implement the shared lookup on the integration bridge. They let a
//! follower router that has no MAC binding for a neighbour use the source router's binding.
//!
//! | table | match | actions |
//! | --- | --- | --- |
//! | OVN's bindings | no binding has set `eth.dst` | go to 200 |
//! | 200 | a follower's external port | look up the address in 201 as if this were the source's port, then go to 202 |
//! | 201 | an address with an exception | set `eth.dst` to the replacement MAC, if any |
//! | 201 | any other address | go to OVN's bindings |
//! | 202 | `eth.dst` is the broadcast address | clear `eth.dst`, so that the lookup misses |
//! | 202 | a follower's external port, and a MAC was found | report the use to the agent with a metered packet-in |
//! | 204 | a packet-out from the agent | renew the lease and its spacer |
//!
//! An *exception* is an address for which followers must not use the source's binding.
//!
//! The *lease* is a flow that the agent keeps alive. When it times out, Open vSwitch deletes the
//! other flows above. It works like the steering lease, whose module explains the *spacer* flow.
//!
//! Table 203 is reserved for version 0.4.0, which would reject a foreign flow there after a
//! rollback.

use std::collections::BTreeSet;

use neighsteer_common::ids::Mac;
use neighsteer_openflow::{
    ids::Cookie,
    pipeline_flow::{
        Field, Fields,
        PipelineAction::{self, Exit, OwnsFlows, PacketIn, Resubmit, Set},
        PipelineFlow,
    },
};

use super::ovn_flows::{OUTPORT, PortKeys};
use crate::steering::plan::LEASE_COOKIE;

/// The cookie of the lookup's flows.
pub const COOKIE: Cookie = Cookie::own(*b"look");
/// The lease's idle timeout in seconds. It outlasts a restart of the agent.
const LEASE_TIMEOUT: u16 = 40;

/// Rate (packet-ins per second) and burst size for each meter.
pub const METER_RATE: u32 = 20;
/// The first meter ID, chosen to be well clear of ovn-controller's IDs, which start at 1.
const FIRST_METER: u32 = 0x6e65_6900;
/// Followers are spread across this many meters, so that a busy tenant only crowds out a few
/// others. With one meter per follower, meter dumps would grow with the number of networks. The
/// value is prime because gateway router tunnel keys are often evenly spaced.
const METERS: u32 = 31;

const BROADCAST: u64 = 0xffff_ffff_ffff;
const DEFAULT_PRIORITY: u16 = 1;
const NO_REPORT_PRIORITY: u16 = 2;
const EXCEPTION_PRIORITY: u16 = 2;

pub(super) const FOLLOWER_TABLE: u8 = 200;
pub(super) const SOURCE_TABLE: u8 = 201;
pub(super) const REPORT_TABLE: u8 = 202;
/// A packet-out to this table renews the lease.
pub const LEASE_TABLE: u8 = 204;

fn flow(table: u8, priority: u16, fields: Fields, actions: Vec<PipelineAction>) -> PipelineFlow {
    PipelineFlow {
        table,
        priority,
        cookie: COOKIE,
        fields,
        actions,
    }
}

/// Matches a lookup miss. Routers also use this table for `lookup_arp_ip`, to decide whether to
/// learn, but that action does not clear `eth.dst`.
pub(super) fn lookup_miss_match() -> Fields {
    [(Field::EthDst, 0)].into()
}

/// The flows that all routers share.
pub(super) fn common_flows(binding_table: u8) -> [PipelineFlow; 4] {
    [
        flow(
            binding_table,
            DEFAULT_PRIORITY,
            lookup_miss_match(),
            vec![Resubmit(FOLLOWER_TABLE)],
        ),
        flow(
            SOURCE_TABLE,
            DEFAULT_PRIORITY,
            Fields::new(),
            vec![Resubmit(binding_table)],
        ),
        // The source has no binding either, so there is nothing to report.
        flow(
            REPORT_TABLE,
            NO_REPORT_PRIORITY,
            lookup_miss_match(),
            Vec::new(),
        ),
        // A forged binding must not make a follower flood its packets. Treat it as a miss, so that
        // the follower sends its own ARP request or NS.
        flow(
            REPORT_TABLE,
            NO_REPORT_PRIORITY,
            [(Field::EthDst, BROADCAST)].into(),
            vec![Set(Field::EthDst, 0)],
        ),
    ]
}

/// The lease and its spacer, which sorts directly after the lease.
pub(super) fn lease_and_spacer(binding_table: u8) -> [PipelineFlow; 2] {
    // Register 0 selects the flow: 0 for the lease and 1 for the spacer. A renewal hits both, which
    // resets their idle timers. The `OwnsFlows` actions follow `Exit`, so they never run. They only make
    // Open vSwitch delete our flows in those tables together with the lease.
    let selector = Field::Reg(0);
    let mut actions = vec![Set(selector, 1), Resubmit(LEASE_TABLE), Exit];
    for table in [binding_table, FOLLOWER_TABLE, SOURCE_TABLE, REPORT_TABLE] {
        actions.push(OwnsFlows(table, COOKIE));
    }
    let lease_flow = |selector_value, actions| PipelineFlow {
        cookie: LEASE_COOKIE,
        ..flow(
            LEASE_TABLE,
            DEFAULT_PRIORITY,
            [(selector, selector_value)].into(),
            actions,
        )
    };
    let lease = lease_flow(0, actions);
    let spacer = lease_flow(1, Vec::new());
    [lease, spacer]
}

/// Returns the flow's idle timeout in seconds, or 0 if it never times out.
#[must_use]
pub fn idle_timeout(flow: &PipelineFlow) -> u16 {
    if flow.cookie == LEASE_COOKIE {
        LEASE_TIMEOUT
    } else {
        0
    }
}

/// The flow that reports a follower's use of the lookup.
///
/// The meter is attached to the packet-in action rather than used as a meter instruction. Before
/// mid-2026, Open vSwitch applies such an instruction to the tenant's packet even inside a `clone`.
/// In addition, `ovs-ctl restart` does not save meters, so it would fail to restore the bridge's
/// flows.
pub(super) fn report_flow(follower: PortKeys) -> PipelineFlow {
    let meter = meter_id(follower);
    flow(
        REPORT_TABLE,
        DEFAULT_PRIORITY,
        follower.fields(),
        vec![PacketIn { meter }],
    )
}

pub(super) const fn meter_id(follower: PortKeys) -> u32 {
    FIRST_METER + (follower.datapath % METERS as u64) as u32
}

/// Returns whether a meter on the integration bridge belongs to the lookup.
#[must_use]
pub const fn is_meter(meter: u32) -> bool {
    FIRST_METER <= meter && meter < FIRST_METER + METERS
}

/// The IDs of the meters that these flows use.
#[must_use]
pub fn meters(flows: &BTreeSet<PipelineFlow>) -> BTreeSet<u32> {
    flows
        .iter()
        .flat_map(|flow| &flow.actions)
        .filter_map(|action| match action {
            PacketIn { meter } => Some(*meter),
            _ => None,
        })
        .collect()
}

/// Whether the lookup's flows with this table and priority are exceptions.
#[must_use]
pub const fn is_exception(table: u8, priority: u16) -> bool {
    table == SOURCE_TABLE && priority == EXCEPTION_PRIORITY
}

/// The flow that repeats a follower's lookup with the source's datapath and port IDs, then restores
/// the follower's own.
pub(super) fn follower_flow(follower: PortKeys, source: PortKeys) -> PipelineFlow {
    let actions = vec![
        Set(Field::Metadata, source.datapath),
        Set(OUTPORT, source.port),
        Resubmit(SOURCE_TABLE),
        Set(Field::Metadata, follower.datapath),
        Set(OUTPORT, follower.port),
        Resubmit(REPORT_TABLE),
    ];
    flow(FOLLOWER_TABLE, DEFAULT_PRIORITY, follower.fields(), actions)
}

/// The flow that answers `lookup` with `mac`, or makes it miss if `mac` is `None`.
pub(super) fn exception_flow(lookup: Fields, mac: Option<Mac>) -> PipelineFlow {
    let set_destination =
        |Mac([a, b, c, d, e, f])| Set(Field::EthDst, u64::from_be_bytes([0, 0, a, b, c, d, e, f]));
    flow(
        SOURCE_TABLE,
        EXCEPTION_PRIORITY,
        lookup,
        mac.into_iter().map(set_destination).collect(),
    )
}
