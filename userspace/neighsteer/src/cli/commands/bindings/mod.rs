//! `neighsteer bindings`: compares the `MAC_Binding` rows of each bridge's followers with those of its source.

mod elsewhere;
pub(crate) mod follow;
mod table;
#[cfg(test)]
mod tests;
mod watch;

pub use elsewhere::OtherSources;
pub use watch::{Record, Watch};

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use serde::Serialize;
use tokio::time::sleep;

use super::audit::chosen;
use crate::{
    agent::{
        api::{socket::Command, status::AgentStatus},
        monitor::Entry,
    },
    cli::{
        args::{
            connection::{ConnectionArgs, StateArgs},
            nodes::NotMirrored,
        },
        client::source::{FromArgs, Source},
        output::{Finding, Output},
    },
    ids::Mac,
    mirror::{BindingRow, Compared, GroupMembers, RowState, ServerClock, Settings, Skip, compare},
    plan::is_steering,
    time::Now,
};

/// How long a difference must last to count as a fault. The mirror leaves a row to OVN for 2 s after a request.
pub(super) const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The flags of `neighsteer bindings`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  neighsteer bindings
      exit code 1 if a follower's row is missing, stale or wrong for 4 s
  neighsteer bindings --watch
      one line a change, until Ctrl-C, such as
      2026-01-31T09:30:00.250Z breth0 172.18.0.1 02:42:ac:12:00:01 learnt; of 3 followers 3 right
  neighsteer bindings --watch --output json | jq --unbuffered 'select(.event == \"moved\")'")]
pub struct BindingsArgs {
    /// Only this bridge [default: every bridge that gateway routers share]
    #[arg(long, value_name = "NAME")]
    pub(crate) bridge: Option<String>,
    /// An address that the agent does not mirror (`neighsteer agent --node-address`). Repeatable
    #[arg(
        long,
        env = "NEIGHSTEER_NODE_ADDRESS",
        value_delimiter = ',',
        value_name = "IP"
    )]
    pub(crate) node_address: Vec<IpAddr>,
    /// Also list followers whose rows are all right
    #[arg(long, conflicts_with = "watch")]
    pub(crate) all: bool,
    /// Print the state of each bridge, then one line for each change. Changes within 100 ms are one line
    #[arg(long, conflicts_with = "bundle")]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) from: FromArgs,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) state: StateArgs,
}

/// Compares the followers' rows with the source's; [`Finding::Found`] if a follower lacks something.
pub(crate) async fn run(args: &BindingsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    if args.watch {
        return self::follow::run(args, output).await;
    }
    let limit = "ages count to then, and a bundle cannot tell what has changed since";
    let mut source = Source::open(&args.from, (&args.connection, &args.state), limit)?;
    let (bridge, node_addresses) = (args.bridge.as_deref(), &*args.node_address);
    let mut reports = read(&source, bridge, node_addresses).await?;
    let is_unmirrored = is_unmirrored(&source, &reports).await;
    let mut lasting = faults(&reports, is_unmirrored);
    let deadline = Instant::now() + IN_FLIGHT_TIMEOUT;
    while !lasting.is_empty() {
        if source.bundle().is_none() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        } else if !source.advance() {
            break;
        }
        reports = read(&source, bridge, node_addresses).await?;
        lasting = &lasting & &differences(&reports);
    }
    // A mirror gives all rows one MAC.
    let shared = if is_unmirrored {
        shared_rows(&source, &reports).await
    } else {
        BTreeSet::new()
    };
    lasting.retain(|fault| !shared.contains(fault));
    output.report(&reports, |output| {
        table::print(&reports, args.all, output)?;
        for ip in BTreeSet::from_iter(shared.iter().map(|(_, ip, _)| ip)) {
            writeln!(
                output,
                "several MACs answer for {ip}: a row with any of them is no fault"
            )?;
        }
        match (
            lasting.is_empty() && !differences(&reports).is_subset(&shared),
            is_unmirrored,
        ) {
            (true, true) => writeln!(
                output,
                "the agent only observes, so nothing mirrors: missing and stale rows are no fault"
            ),
            (true, false) => writeln!(
                output,
                "the rows that differ are in flight: every earlier difference has gone"
            ),
            (false, _) => Ok(()),
        }
    })?;
    Ok(Finding::if_any(!lasting.is_empty()))
}

/// Whether a follower's row differs from the source's, so that `bindings` would read the rows a second time.
pub(super) async fn has_differences(source: &Source) -> bool {
    let reports = read(source, None, &[]).await.unwrap_or_default();
    !faults(&reports, is_unmirrored(source, &reports).await).is_empty()
}

fn faults(reports: &[BindingsReport], is_unmirrored: bool) -> BTreeSet<(String, IpAddr, RowState)> {
    let mut faults = differences(reports);
    // Without a mirror each router resolves only what it needs, so missing and stale rows are normal.
    faults.retain(|(.., state)| !is_unmirrored || *state == RowState::Wrong);
    faults
}

/// The followers' rows whose MAC differs from the source's although both MACs are current, as when hosts share the load
/// of an address.
async fn shared_rows(
    source: &Source,
    reports: &[BindingsReport],
) -> BTreeSet<(String, IpAddr, RowState)> {
    let mut shared = BTreeSet::new();
    if reports.iter().all(|report| report.total.wrong == 0) {
        return shared;
    }
    let entries = source.agent::<Vec<Entry>>(Command::Neighbours).await;
    let entries = entries.unwrap_or_default();
    for report in reports {
        let mut current = BTreeSet::new();
        for entry in entries
            .iter()
            .filter(|entry| *entry.bridge == *report.bridge)
        {
            let macs = &entry.record.current;
            if entry.source.is_some_and(|mac| macs.contains(&mac)) {
                current.extend(macs.iter().map(|mac| (entry.address, Some(*mac))));
            }
        }
        let is_shared = |row: &&Difference| {
            row.state == RowState::Wrong && current.contains(&(row.ip, row.mac))
        };
        for follower in &report.followers {
            let rows = follower.differences.iter().filter(is_shared);
            shared.extend(rows.map(|row| (follower.port.clone(), row.ip, row.state)));
        }
    }
    shared
}

/// The port, the neighbour's address and the state of each follower's row that differs from the source's.
fn differences(reports: &[BindingsReport]) -> BTreeSet<(String, IpAddr, RowState)> {
    let followers = reports.iter().flat_map(|report| &report.followers);
    let rows = followers.flat_map(|follower| {
        let rows = follower.differences.iter();
        rows.map(|row| (follower.port.clone(), row.ip, row.state))
    });
    rows.collect()
}

/// Whether nothing mirrors: the running agent only observes, and no other program steers any of the bridges.
async fn is_unmirrored(source: &Source, reports: &[BindingsReport]) -> bool {
    let status = source.agent::<AgentStatus>(Command::Status).await;
    if !status.is_ok_and(|status| !status.steering_gate) {
        return false;
    }
    for report in reports {
        let flows = source.flows(&report.bridge).await;
        if !flows.is_ok_and(|flows| flows.iter().all(|installed| !is_steering(&installed.flow))) {
            return false;
        }
    }
    true
}

async fn read(
    source: &Source,
    bridge: Option<&str>,
    node_addresses: &[IpAddr],
) -> anyhow::Result<Vec<BindingsReport>> {
    let model = source.model().await?;
    let groups = chosen(model.topology(), bridge)?;
    let agent = NotMirrored::of(
        source.agent(Command::Nodes).await.unwrap_or_default(),
        source.agent(Command::Status).await.unwrap_or_default(),
    );
    // The sources of other bridges are read too: their rows show which rows a router learned there.
    let all = model.topology().groups.iter();
    let members: BTreeMap<&str, GroupMembers> = all
        .map(|group| (&*group.bridge, agent.members(group, node_addresses)))
        .collect();
    let rows = source.binding_rows(&model, members.values()).await?;
    let rows: Vec<&BindingRow> = rows.iter().collect();
    let now = source.now();
    let reports = groups.into_iter().filter_map(|group| {
        let bridge = &*group.bridge;
        let others = members.iter().filter(|(other, _)| **other != bridge);
        let others: Vec<_> = others
            .filter_map(|(other, members)| Some((*other, members.source.as_ref()?)))
            .collect();
        let is_default = group.source.network.is_none();
        let others = OtherSources::of(&others, &rows).for_the_default_router(is_default);
        let members = members.get(bridge)?;
        let mut report = report(bridge, members, &rows, &others, &Settings::default(), now);
        report.left_out = agent.waiting(bridge);
        Some(report)
    });
    Ok(reports.collect())
}

/// The number of followers' rows in each state, compared with the source's rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct Tally {
    /// Rows with the source's MAC and a fresh timestamp.
    right: usize,
    /// Rows with the source's MAC that are due for a refresh.
    stale: usize,
    /// Rows that a follower should have and lacks.
    missing: usize,
    /// Absent rows that are not written, because the source's row is about to expire.
    expiring: usize,
    /// Absent rows that are not written, because the follower has not requested the neighbour (mode `asked`).
    unasked: usize,
    /// Rows with another MAC than the source's, or with an invalid one.
    wrong: usize,
    /// Rows that a deleted router with the same port name has left.
    other_datapath: usize,
}

impl Tally {
    fn count(&mut self, state: RowState) {
        *match state {
            RowState::Right => &mut self.right,
            RowState::Stale => &mut self.stale,
            RowState::Missing => &mut self.missing,
            RowState::Expiring => &mut self.expiring,
            RowState::Unasked => &mut self.unasked,
            RowState::Wrong => &mut self.wrong,
            RowState::OtherDatapath => &mut self.other_datapath,
        } += 1;
    }

    /// Whether no row needs to be written.
    const fn is_settled(&self) -> bool {
        self.stale == 0 && self.missing == 0 && self.wrong == 0 && self.other_datapath == 0
    }
}

impl std::iter::Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |sum, tally| Self {
            right: sum.right + tally.right,
            stale: sum.stale + tally.stale,
            missing: sum.missing + tally.missing,
            expiring: sum.expiring + tally.expiring,
            unasked: sum.unasked + tally.unasked,
            wrong: sum.wrong + tally.wrong,
            other_datapath: sum.other_datapath + tally.other_datapath,
        })
    }
}

/// A `MAC_Binding` row of the source router, and the state of the followers' copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct SourceBinding {
    ip: IpAddr,
    /// The neighbour's MAC; `None` if the row's MAC is invalid.
    mac: Option<Mac>,
    /// The time since the row was last refreshed, in ms; `None` if the row has no timestamp.
    age_ms: Option<i64>,
    /// Whether `ip` is a node's address, for which the source's row is not mirrored.
    node: bool,
    /// Always `source`. Earlier releases also had `node`.
    origin: &'static str,
    /// Why the row is not mirrored; `None` if it is.
    refused: Option<Skip>,
    /// The other bridge on which the router learned this row before it moved here, if any. See [`report`].
    learned_on: Option<String>,
    /// The states of the followers' rows for this neighbour.
    followers: Tally,
}

/// A follower's row that is missing, stale or wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Difference {
    ip: IpAddr,
    state: RowState,
    mac: Option<Mac>,
    /// The time since the row was last refreshed, in ms.
    age_ms: Option<i64>,
}

/// A follower's row that was learned on another bridge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Elsewhere {
    ip: IpAddr,
    /// The bridge on which the row was learned.
    bridge: String,
}

/// One follower's `MAC_Binding` rows, compared with the source's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FollowerBindings {
    port: String,
    /// The states of the follower's rows for the source's neighbours.
    rows: Tally,
    /// How many rows the follower has for neighbours that the source has no row for. OVN ages them out.
    own: usize,
    /// The follower's rows that are missing, stale or wrong.
    differences: Vec<Difference>,
    /// The follower's rows that were learned on another bridge. See [`report`].
    learned_elsewhere: Vec<Elsewhere>,
}

/// The comparison of one bridge's followers with its source, as `neighsteer bindings` prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BindingsReport {
    bridge: String,
    /// The source's external port; `None` if the group has no source with a datapath.
    source: Option<String>,
    /// The source's bindings, sorted by address.
    bindings: Vec<SourceBinding>,
    /// The rows of each follower, sorted by port name.
    pub followers: Vec<FollowerBindings>,
    /// The states of all followers' rows together.
    total: Tally,
    /// How many rows, the source's and the followers', were learned on another bridge.
    learned_elsewhere: usize,
    /// How many neighbours the running agent does not mirror because there are too many. Their rows count as
    /// missing.
    left_out: u64,
}

/// Compares the rows of a bridge's followers with those of its source. Rows of other ports are ignored.
///
/// A row counts as learned on another bridge if that bridge's source has the same address and MAC at least as recently,
/// and this bridge's source has not learned them itself: it has no such row, or the older one. Of two rows within 5 s
/// the later one is the copy, since a copy is stamped when it is written.
///
/// Node IPs are never mirrored, so their rows are no copies: routers of every bridge learn this node's addresses from
/// OVN's announcements.
#[must_use]
pub fn report(
    bridge: &str,
    members: &GroupMembers,
    rows: &[&BindingRow],
    others: &OtherSources<'_>,
    settings: &Settings,
    now: Now,
) -> BindingsReport {
    let clock = ServerClock::from_rows(rows, members, now);
    let mut bindings = source_bindings(members, rows, others, now);
    let mut total = Tally::default();
    let mut followers: BTreeMap<&str, FollowerBindings> = BTreeMap::new();
    for member in &members.followers {
        let follower = followers.entry(&member.port).or_default();
        follower.port = member.port.to_string();
    }
    for row in rows {
        if let Some(follower) = followers.get_mut(&*row.port) {
            let own = bindings.get(&row.ip);
            follower.own += usize::from(own.is_none());
            if own.is_none_or(|binding| binding.learned_on.is_some())
                && !members.node_ips.contains(&row.ip)
                && let Some(bridge) = others.learned(row)
            {
                follower.learned_elsewhere.push(Elsewhere {
                    ip: row.ip,
                    bridge: bridge.to_owned(),
                });
            }
        }
    }
    for compared in compare(rows, members, settings, &clock, now) {
        total.count(compared.state);
        if let Some(binding) = bindings.get_mut(&compared.ip) {
            binding.followers.count(compared.state);
        }
        if let Some(follower) = followers.get_mut(&*compared.follower.port) {
            follower.rows.count(compared.state);
            follower.differences.extend(difference(&compared, now));
        }
    }
    for follower in followers.values_mut() {
        follower.learned_elsewhere.sort_by_key(|row| row.ip);
    }
    let of_source = bindings
        .values()
        .filter(|binding| binding.learned_on.is_some());
    let of_followers = followers
        .values()
        .map(|follower| follower.learned_elsewhere.len());
    BindingsReport {
        bridge: bridge.to_owned(),
        source: members
            .source
            .as_ref()
            .map(|source| source.port.to_string()),
        learned_elsewhere: of_source.count() + of_followers.sum::<usize>(),
        bindings: bindings.into_values().collect(),
        followers: followers.into_values().collect(),
        total,
        left_out: 0,
    }
}

/// The source's rows by address. If several rows spell the same address, the newest one with a valid MAC counts.
fn source_bindings(
    members: &GroupMembers,
    rows: &[&BindingRow],
    others: &OtherSources<'_>,
    now: Now,
) -> BTreeMap<IpAddr, SourceBinding> {
    let Some(source) = &members.source else {
        return BTreeMap::new();
    };
    let mut rows: Vec<_> = rows.iter().filter(|row| row.port == source.port).collect();
    rows.sort_by_key(|row| (row.mac.is_some(), row.timestamp));
    let bindings = rows.into_iter().map(|row| SourceBinding {
        ip: row.ip,
        mac: row.mac,
        age_ms: age(row, now),
        node: members.node_ips.contains(&row.ip),
        origin: "source",
        refused: row.mac.and_then(|mac| members.refuse(row.ip, mac)),
        learned_on: others
            .copied(row)
            .filter(|_| !members.node_ips.contains(&row.ip))
            .map(str::to_owned),
        followers: Tally::default(),
    });
    bindings.map(|binding| (binding.ip, binding)).collect()
}

fn difference(compared: &Compared<'_>, now: Now) -> Option<Difference> {
    match compared.state {
        RowState::Right | RowState::Expiring | RowState::Unasked => None,
        state => Some(Difference {
            ip: compared.ip,
            state,
            mac: compared.row.and_then(|row| row.mac),
            age_ms: compared.row.and_then(|row| age(row, now)),
        }),
    }
}

fn age(row: &BindingRow, now: Now) -> Option<i64> {
    (row.timestamp > 0).then(|| now.wall_ms.saturating_sub(row.timestamp))
}
