//! Our flows on the integration bridge.
//!
//! | table | match | actions |
//! | --- | --- | --- |
//! | OVN's bindings | no binding has set `eth.dst` | go to 200 |
//! | 200 | a follower's external port | go to 201 with the source's keys, then to 202 |
//! | 201 | an exception | set its MAC, if it has one |
//! | 201 | any other address | go to OVN's bindings |
//! | 202 | `eth.dst` is the broadcast address | clear it |
//! | 202 | `eth.dst` is set now | learn the follower and the next hop in 203 |

use super::ovn_flows::{OUTPORT, PortKeys};
use crate::{
    ids::Mac,
    openflow::{
        Cookie,
        pipeline::{
            Field, Fields,
            PipelineAction::{self, Learn, Resubmit, Set},
            PipelineFlow,
        },
    },
};

/// The cookie of the lookup's flows.
pub const COOKIE: Cookie = Cookie::own(*b"look");
/// The cookie of the learnt flows. The switch deletes them with the flows that learn them.
pub const USED_COOKIE: Cookie = Cookie::own(*b"used");
/// Seconds from the last renewal until the switch deletes the lookup's flows.
pub const HARD_TIMEOUT: u16 = 40;
/// Seconds from a pair's last packet until the switch deletes its learnt flow.
const USED_TIMEOUT: u16 = 2;

const BROADCAST: u64 = 0xffff_ffff_ffff;

pub(super) const FOLLOWER_TABLE: u8 = 200;
pub(super) const SOURCE_TABLE: u8 = 201;
pub(super) const LEARN_TABLE: u8 = 202;
pub(super) const USED_TABLE: u8 = 203;

fn flow(table: u8, priority: u16, fields: Fields, actions: Vec<PipelineAction>) -> PipelineFlow {
    PipelineFlow {
        table,
        priority,
        cookie: COOKIE,
        fields,
        actions,
    }
}

/// The match for a lookup that has found nothing. `lookup_arp_ip`, by which a router decides
/// whether to learn, uses the same table but does not clear `eth.dst`.
pub(super) fn missed() -> Fields {
    [(Field::EthDst, 0)].into()
}

/// The flows that all routers share.
pub(super) fn common(binding_table: u8) -> [PipelineFlow; 6] {
    // A `limit` would let one tenant use up the learnt flows of all. Only a packet to a known
    // neighbour makes one, and it costs less than the row that the router has without steering.
    let learn = |eth_type, registers| {
        let next_hop = (0..registers).map(Field::Reg);
        let learn = Learn {
            table: USED_TABLE,
            cookie: USED_COOKIE,
            hard_timeout: USED_TIMEOUT,
            fields: next_hop.chain([Field::Metadata, OUTPORT]).collect(),
        };
        flow(
            LEARN_TABLE,
            1,
            [(Field::EthType, eth_type)].into(),
            vec![learn],
        )
    };
    [
        flow(binding_table, 1, missed(), vec![Resubmit(FOLLOWER_TABLE)]),
        flow(
            SOURCE_TABLE,
            1,
            Fields::new(),
            vec![Resubmit(binding_table)],
        ),
        flow(LEARN_TABLE, 2, missed(), Vec::new()),
        // A forged binding must not make a follower flood its packets. The follower resolves instead.
        flow(
            LEARN_TABLE,
            2,
            [(Field::EthDst, BROADCAST)].into(),
            vec![Set(Field::EthDst, 0)],
        ),
        learn(0x0800, 1),
        learn(0x86dd, 8),
    ]
}

pub(super) fn follower(follower: PortKeys, source: PortKeys) -> PipelineFlow {
    let actions = vec![
        Set(Field::Metadata, source.datapath),
        Set(OUTPORT, source.port),
        Resubmit(SOURCE_TABLE),
        Set(Field::Metadata, follower.datapath),
        Set(OUTPORT, follower.port),
        Resubmit(LEARN_TABLE),
    ];
    flow(FOLLOWER_TABLE, 1, follower.fields(), actions)
}

pub(super) fn exception(lookup: Fields, mac: Option<Mac>) -> PipelineFlow {
    let set =
        |Mac([a, b, c, d, e, f])| Set(Field::EthDst, u64::from_be_bytes([0, 0, a, b, c, d, e, f]));
    flow(SOURCE_TABLE, 2, lookup, mac.into_iter().map(set).collect())
}
