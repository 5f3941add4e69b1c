//! Describes the frames that healing would send on a bridge.

use neighsteer_ovn::model::topology::{BridgeGroup, Topology};

use super::to_strings;
use crate::agent::{config::Config, ebpf::no_evidence::why_no_evidence};

/// Returns a line for each kind of frame. `is_steered` says whether this agent would steer `group`.
pub(super) fn plan(
    config: &Config,
    topology: &Topology,
    group: &BridgeGroup,
    is_steered: bool,
) -> Vec<String> {
    let bridge = &group.bridge;
    let no_evidence = why_no_evidence(topology, group, config.hook);
    if let Some(reason) = no_evidence
        && !is_steered
    {
        return vec![format!(
            "{bridge}: send no frame, since healing needs steering here: {reason}"
        )];
    }
    let next_hops = group
        .on_link
        .next_hops()
        .filter(|hop| group.own_address(*hop).is_some() && !group.on_link.is_masquerade(*hop));
    let examples = match to_strings(next_hops).join(" and ") {
        list if list.is_empty() => list,
        list => format!(", such as {list}"),
    };
    let seconds = config.next_hop_probe_interval.as_secs();
    let mut frames = match no_evidence {
        Some(_) => vec![format!(
            "a unicast ARP request or NS about every {seconds} s to each next hop{examples}"
        )],
        None => to_strings([
            "unicast ARP requests or NS to a neighbour that does not answer its traffic, to the MAC that it had before, or to a MAC that routers have missed",
            "a gratuitous ARP or an unsolicited NA, and requests, for an EgressIP that gets no answers, if the API server assigns it to this node",
        ]),
    };
    frames.push("ARP requests or NS to all hosts if a probed MAC does not reply, or a new MAC answers no traffic".to_owned());
    frames
        .iter()
        .map(|frame| format!("{bridge}: send {frame}"))
        .collect()
}
