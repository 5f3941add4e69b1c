//! Implements `neighsteer neighbors`, which lists the hosts on the external network and the MACs
//! that the routers have learnt for them.
//!
//! A MAC *claims* an address by using it in ARP or NDP. An address is *disputed* while several
//! hosts compete for it.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use clap::builder::TypedValueParser as _;
use neighsteer_common::ids::Mac;
use neighsteer_contract::neighbors::{AddressOrMac, Claim, Role};
use neighsteer_diagnosis::incidents::Neighbor;
use tokio::time::timeout;

use super::datapath::format_age_ms;
use crate::{
    agent::{
        api::socket::{Command, request_as},
        clock::Clock,
    },
    cli::{
        args::connection::StateArgs,
        client::answer::Answer,
        output::{Finding, print::Output},
    },
};

/// How often `--watch` polls the agent.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The flags of `neighsteer neighbors`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
If several MACs claim an address, each gets its own line, most recent first. `port` is the port on \
which the MAC's frames arrive. `routers` counts the gateway routers that have this MAC, and `other` \
counts those that have a different one. `shared` marks MACs that serve an address together, such as \
load-sharing routers.

The JSON output also includes data from the host's kernel, the Node object and the bridge's \
forwarding table. Its `record` field lists the evidence by kind.

Examples:
  neighsteer neighbors
  neighsteer neighbors 172.18.0.9
  neighsteer neighbors 52:54:00:12:34:56
  neighsteer neighbors --watch
  neighsteer neighbors --output json | jq '.[] | select(.is_disputed)'")]
pub(crate) struct NeighborsArgs {
    /// Only this address, or the addresses of this MAC
    #[arg(value_name = "ADDRESS|MAC", value_parser = clap::builder::StringValueParser::new().try_map(parse_filter))]
    only: Option<AddressOrMac>,
    /// Only this bridge
    #[arg(long, value_name = "NAME")]
    bridge: Option<String>,
    /// Print neighbours as they appear, move or become disputed, until interrupted
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    state: StateArgs,
}

fn parse_filter(text: String) -> Result<AddressOrMac, &'static str> {
    text.parse()
        .map(AddressOrMac::Address)
        .or_else(|_| text.parse().map(AddressOrMac::Mac))
        .map_err(|_| "neither an IP address nor a MAC address")
}

/// Prints the neighbours that match the filters, or follows changes to them with `--watch`.
pub(crate) async fn run(args: &NeighborsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    if args.watch {
        return watch(args, output).await;
    }
    let neighbours = fetch(args).await?;
    let now_ms = Clock::start().now().wall_ms;
    output.report(&neighbours, |output| {
        let rows: Vec<_> = neighbours
            .iter()
            .flat_map(|neighbour| table_rows(neighbour, now_ms))
            .collect();
        if rows.is_empty() {
            let is_filtered = args.only.is_some() || args.bridge.is_some();
            let message = if is_filtered {
                "no such neighbour was seen"
            } else {
                "no neighbour was seen"
            };
            return writeln!(output, "{message}");
        }
        // The last column holds the notes, and has no title.
        let header =
            "bridge|vlan|address|mac|port|requests|replies|announcements|last seen|routers|other|";
        // Right-align the VLAN, the three frame counts and the two router counts.
        let numeric_columns = [1, 5, 6, 7, 9, 10];
        output.table(header, rows, numeric_columns)?;
        let unread_counts = neighbours
            .iter()
            .map(|neighbour| neighbour.routers_not_read);
        let unread_routers = unread_counts.max().unwrap_or(0);
        if unread_routers > 0 {
            writeln!(
                output,
                "the counts exclude {unread_routers} of the gateway routers, whose rows were not \
                 read"
            )?;
        }
        Ok(())
    })?;
    Ok(Finding::Clean)
}

async fn fetch(args: &NeighborsArgs) -> anyhow::Result<Vec<Answer<Neighbor>>> {
    let mut neighbours: Vec<Answer<Neighbor>> =
        request_as(&args.state.state_dir, Command::Neighbours).await?;
    neighbours.retain(|neighbour| {
        let bridge = args.bridge.as_deref();
        args.only.is_none_or(|only| only.matches(neighbour))
            && bridge.is_none_or(|name| *neighbour.bridge == *name)
    });
    Ok(neighbours)
}

/// Polls the agent and prints a line whenever an address appears, changes MAC, or starts or stops
/// being claimed by several hosts. The first poll only sets the baseline.
async fn watch(args: &NeighborsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let mut stop = pin!(crate::cli::signals::termination_or_stdout_closed()?);
    let mut previous: Option<BTreeMap<NeighbourKey, Snapshot>> = None;
    loop {
        let neighbours = fetch(args).await?;
        if let Some(previous) = &previous {
            for neighbour in &neighbours {
                let (key, snapshot) = Snapshot::with_key(neighbour);
                if let Some(text) = snapshot.describe_change(previous.get(&key)) {
                    let NeighbourKey {
                        bridge, address, ..
                    } = key;
                    output.record(neighbour, |output| {
                        writeln!(output, "{bridge} {address} {text}")
                    })?;
                }
            }
            output.writer.flush()?;
        }
        previous = Some(
            neighbours
                .iter()
                .map(|neighbour| Snapshot::with_key(neighbour))
                .collect(),
        );
        // Wait for the next poll. `Ok` means that `stop` completed first.
        if timeout(POLL_INTERVAL, &mut stop).await.is_ok() {
            return Ok(Finding::Clean);
        }
    }
}

/// Identifies a neighbour across polls.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NeighbourKey {
    bridge: String,
    vlan: String,
    address: String,
}

/// The neighbour state that `--watch` compares between polls: its MAC (or load-sharing MACs) and
/// whether several hosts claim the address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Snapshot {
    mac: Option<String>,
    is_disputed: bool,
}

impl Snapshot {
    /// Returns the neighbour's key and its current state.
    fn with_key(neighbour: &Neighbor) -> (NeighbourKey, Self) {
        let latest_mac = neighbour.claims.first().map(|claim| claim.mac);
        // Load-sharing routers take turns replying, which should not be reported as a move.
        let shared_macs: Vec<_> = neighbour
            .record
            .shared_by
            .iter()
            .map(Mac::to_string)
            .collect();
        let is_shared = latest_mac.is_some_and(|mac| neighbour.record.shared_by.contains(&mac));
        let snapshot = Self {
            mac: if is_shared {
                Some(shared_macs.join(" and "))
            } else {
                latest_mac.map(|mac| mac.to_string())
            },
            is_disputed: neighbour.is_disputed,
        };
        let key = NeighbourKey {
            bridge: neighbour.bridge.to_string(),
            vlan: neighbour.vlan.to_string(),
            address: neighbour.address.to_string(),
        };
        (key, snapshot)
    }

    /// Describes the change since `before`. Returns `None` if nothing changed, if no MAC claims the
    /// address, or if only the MAC changed during a dispute.
    fn describe_change(&self, before: Option<&Self>) -> Option<String> {
        let mac = self.mac.as_deref()?;
        let old_mac = before.and_then(|before| before.mac.as_deref());
        let was_disputed = before.is_some_and(|before| before.is_disputed);
        if self.is_disputed && !was_disputed {
            return Some("is in dispute".to_owned());
        }
        if was_disputed && !self.is_disputed {
            return Some(format!("is at {mac}, and no longer in dispute"));
        }
        let Some(old_mac) = old_mac else {
            return Some(format!("is new, at {mac}"));
        };
        if old_mac != mac && !self.is_disputed {
            Some(format!("has moved from {old_mac} to {mac}"))
        } else {
            None
        }
    }
}

/// Builds one table row for each MAC that claims the address, or a single row if the address only
/// appears in router bindings.
fn table_rows(neighbour: &Neighbor, now_ms: i64) -> Vec<[String; 12]> {
    let mut notes = Vec::new();
    if let Some(role) = neighbour.role {
        notes.push(role_name(role).to_owned());
    }
    if neighbour.is_disputed {
        notes.push("disputed".to_owned());
    }
    if !neighbour.record.shared_by.is_empty() {
        notes.push("shared".to_owned());
    }
    let requesting_networks = neighbour.requesting_networks.len();
    if requesting_networks > 0 {
        let noun = if requesting_networks == 1 {
            "network"
        } else {
            "networks"
        };
        notes.push(format!("requested by {requesting_networks} {noun}"));
    }

    let row = |position: usize, claim: Option<&Claim<Arc<str>>>| {
        let first_row_only = |text| if position == 0 { text } else { String::new() };
        // Without a claim, show the MAC in the source router's binding.
        let mac = claim.map(|claim| claim.mac).or(neighbour.source);
        let replies = claim.map(|claim| claim.answered);
        let routers_with_other_mac = neighbour.others;
        let port = claim.map_or("-", |claim| claim.port.as_deref().unwrap_or("this node"));
        [
            first_row_only(neighbour.bridge.to_string()),
            first_row_only(neighbour.vlan.to_string()),
            first_row_only(neighbour.address.to_string()),
            or_dash(mac),
            port.to_owned(),
            or_dash(claim.map(|claim| claim.requests)),
            or_dash(replies),
            or_dash(claim.map(|claim| claim.announced)),
            last_seen(claim, now_ms),
            first_row_only(neighbour.routers.to_string()),
            first_row_only(routers_with_other_mac.to_string()),
            first_row_only(notes.join(", ")),
        ]
    };
    match neighbour.claims.as_slice() {
        [] => vec![row(0, None)],
        claims => claims
            .iter()
            .enumerate()
            .map(|(position, claim)| row(position, Some(claim)))
            .collect(),
    }
}

pub(crate) const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Node => "node",
        Role::ThisNode => "this node",
        Role::NextHop => "next hop",
    }
}

/// Formats an optional table cell, using `-` for `None`.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats the age of the latest ARP or NDP claim, such as `5 s ago`, or returns `not seen` if
/// there is none.
pub(crate) fn last_seen(claim: Option<&Claim<Arc<str>>>, now_ms: i64) -> String {
    match claim {
        Some(claim) => format_age_ms(now_ms, claim.last_ms),
        None => "not seen".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_claiming_mac_gets_own_row() {
        let claim = |mac: &str| serde_json::json!({ "mac": mac, "port": "eth1", "asked": 1, "answered": 2, "announced": 0, "first_ms": 0, "last_ms": 1_000 });
        let neighbour = serde_json::json!({
            "bridge": "br-ex", "vlan": 0, "address": "172.18.0.9", "role": "next-hop", "is_disputed": true,
            "claims": [claim("52:00:00:00:00:0a"), claim("52:00:00:00:00:0b")], "routers": 3, "others": 1,
            "source": "52:00:00:00:00:0a", "asked_by": ["network blue"],
        });
        let neighbour: Neighbor = serde_json::from_value(neighbour).unwrap();
        let lines: Vec<String> = table_rows(&neighbour, 5_000)
            .iter()
            .map(|row| row.join("|"))
            .collect();
        assert_eq!(
            lines,
            [
                "br-ex|0|172.18.0.9|52:00:00:00:00:0a|eth1|1|2|0|4 s ago|3|1|next hop, \
                 disputed, requested by 1 network",
                "|||52:00:00:00:00:0b|eth1|1|2|0|4 s ago|||",
            ]
        );
        let filter = |text: &str| parse_filter(text.to_owned()).unwrap();
        assert!(filter("52:00:00:00:00:0B").matches(&neighbour));
        assert!(!filter("172.18.0.8").matches(&neighbour));
        assert!(parse_filter("blue".to_owned()).is_err());
    }

    #[test]
    fn watch_prints_new_moved_and_disputed_neighbours() {
        let undisputed = |mac: &str| Snapshot {
            mac: Some(mac.to_owned()),
            is_disputed: false,
        };
        let disputed = |mac: &str| Snapshot {
            is_disputed: true,
            ..undisputed(mac)
        };
        let a = undisputed("a");
        let b = undisputed("b");
        for (before, now, expected) in [
            (None, &a, Some("is new, at a")),
            (Some(&a), &a, None),
            (Some(&a), &b, Some("has moved from a to b")),
            (Some(&a), &disputed("b"), Some("is in dispute")),
            (Some(&disputed("a")), &disputed("b"), None),
            (
                Some(&disputed("a")),
                &b,
                Some("is at b, and no longer in dispute"),
            ),
        ] {
            assert_eq!(now.describe_change(before).as_deref(), expected);
        }
    }
}
