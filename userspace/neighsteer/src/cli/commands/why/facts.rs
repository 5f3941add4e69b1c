//! Reads what there is to know of one neighbour. Nothing is written.

use std::{net::IpAddr, sync::Arc, time::Duration};

use tokio::time::sleep;

use super::{WhyArgs, probe::ask};
use crate::{
    agent::{
        Connection,
        api::socket::{Command, IncidentsAnswer, request_as},
        chain,
        clock::Clock,
        model::Model,
        monitor::resubmits::translate,
    },
    audit::{DatapathPorts, Fields, Neighbour, PortNames, Translation},
    cli::{client::live, output::terminal::say},
    ids::Mac,
    incidents::{Cause, Diagnosis, Listed},
    mirror::GroupMembers,
    openflow::{Port, unixctl::FdbEntry},
    rows::Rows,
    topology::{BridgeGroup, GatewayRouter},
    why::{Answer, Facts, Part, Step, Wire, next_hops},
};

/// The agent reads its programs' counters every two seconds.
const READINGS: u32 = 6;
const READING: Duration = Duration::from_millis(500);

/// The neighbours by which a router reaches an address: the address itself, or the next hops of its best routes.
pub(super) fn neighbours(
    group: &BridgeGroup,
    router: &GatewayRouter,
    rows: &Rows,
    address: IpAddr,
) -> Vec<IpAddr> {
    if group.on_link.contains(address) {
        return vec![address];
    }
    next_hops(rows, router, address)
}

/// Everything about one neighbour of a router.
pub(super) async fn gather<'a>(
    args: &WhyArgs,
    connection: &Connection,
    model: &Model,
    group: &'a BridgeGroup,
    router: &GatewayRouter,
    neighbour: IpAddr,
) -> anyhow::Result<Facts<'a>> {
    let mut members = GroupMembers::of(group, Arc::default());
    let port = &router.external_port;
    members.followers.retain(|member| member.port == *port);
    let rows = live::binding_rows(connection, model, [&members]).await?;
    let [learnt_mac, source_mac] = [port, &group.source.external_port].map(|port| {
        let row = rows
            .iter()
            .find(|it| it.port == *port && it.ip == neighbour);
        row?.mac
    });
    let statics = live::static_rows(connection, model, [port].into_iter()).await?;
    let static_row = statics.iter().find(|row| row.ip == Some(neighbour));
    let static_mac = static_row.and_then(|row| row.mac);
    let asked_ms = Clock::start().now().wall_ms;
    let answers = match args.passive {
        true => None,
        // A container may lack CAP_NET_RAW, which nothing else needs.
        false => ask(group, neighbour)
            .inspect_err(|error| say(&format!("not asked on the wire: {}", chain(&**error))))
            .ok(),
    };
    let wire = Wire {
        is_asked: answers.is_some(),
        macs: match answers {
            Some(macs) if macs.is_empty() => heard_since(args, group, neighbour, asked_ms).await,
            Some(macs) => macs,
            None => seen(args, group, neighbour, 0).await,
        },
    };
    let mac = wire.macs.first().copied().or(static_mac).or(learnt_mac);

    let mut control = live::control(connection).await?;
    let names = &PortNames::of(model.rows(), &group.bridge);
    let datapath = DatapathPorts::parse(&control.call("dpif/show", &[]).await?);
    let vlan = group.gateway_vlan.unwrap_or_default();
    let entries = control.fdb_show(&group.bridge).await?;
    let is_its = |entry: &&FdbEntry| Some(entry.mac) == mac && entry.vlan == vlan;
    let entry = entries.iter().find(is_its);
    let port = entry.and_then(|entry| Some((entry.mac, names.name(entry.port?))));

    let host = mac.unwrap_or(Mac([0x02, 0x6e, 0x65, 0x69, 0x67, 0x68]));
    let fields = echo_request(group, neighbour, host);
    let from = Port::Number(router.ofport);
    let (outward, _) = translate(group, names, from, &fields, &datapath, &mut control).await?;
    let fields = Fields::of(&Neighbour::answer(group, neighbour, host).to_frame()?);
    let uplink = Port::Number(group.uplink.ofport);
    let (inward, sights) =
        translate(group, names, uplink, &fields, &datapath, &mut control).await?;
    // Behind a patch port the frame is in the network of a switch of this node.
    let mut secondary = group.secondary.iter();
    let is_behind_patch =
        secondary.any(|it| port.as_ref().is_some_and(|(_, port)| *port == it.name));
    let mut outside = std::iter::once(&group.uplink.name).chain(&group.other_ports);
    let leaves = is_behind_patch || outside.any(|name| is_output(&outward, name));
    let reaches = |name: &Arc<str>| sights.iter().any(|it| it.router.as_ref() == Some(name));
    Ok(Facts {
        group,
        router: Arc::clone(&router.name),
        neighbour,
        wire,
        static_mac,
        learnt_mac,
        source_mac,
        port,
        leaves,
        answer: Answer {
            router: reaches(&router.name),
            source: reaches(&group.source.name),
            is_over_limit: inward.over_limit,
        },
    })
}

/// An answer that the agent's program has seen on the uplink, and that the bridge did not hand to its own port.
async fn heard_since(
    args: &WhyArgs,
    group: &BridgeGroup,
    neighbour: IpAddr,
    since_ms: i64,
) -> Vec<Mac> {
    for _ in 0..READINGS {
        let macs = seen(args, group, neighbour, since_ms).await;
        if !macs.is_empty() {
            return macs;
        }
        sleep(READING).await;
    }
    Vec::new()
}

/// An open incident that disturbs the router although everything on the way to the neighbours is right. `subjects` has
/// their addresses and MAC addresses.
pub(super) async fn disturbance(
    args: &WhyArgs,
    group: &BridgeGroup,
    router: &GatewayRouter,
    subjects: &[String],
) -> Option<Step> {
    let report = request_as::<IncidentsAnswer>(&args.state.state_dir, Command::Incidents).await;
    let disturbs = |issue: &Diagnosis| {
        let is_here = issue.bridge.as_ref().is_none_or(|it| *it == group.bridge);
        is_here
            && match issue.cause {
                Cause::NodeAddressTaken
                | Cause::Flood
                | Cause::ForwardingTableFull
                | Cause::KernelTableFull
                | Cause::RateLimit => true,
                Cause::AddressDisputed | Cause::MacMoves | Cause::NotLearnt => {
                    subjects.contains(&issue.subject)
                }
                Cause::Scan => *issue.subject == *router.external_port,
                _ => false,
            }
    };
    let open = report.ok()?.open.into_iter();
    let issue = open.map(|incident| incident.issue).find(disturbs)?;
    let what = format!("{}; {}", issue.what, issue.effect);
    Some(Step::wrong(Part::Incident, what, issue.advice))
}

/// The MAC addresses that the running agent has seen for a neighbour; none without an agent.
async fn seen(args: &WhyArgs, group: &BridgeGroup, neighbour: IpAddr, since_ms: i64) -> Vec<Mac> {
    let listed = request_as::<Vec<Listed>>(&args.state.state_dir, Command::Neighbours).await;
    let listed = listed.unwrap_or_default();
    let vlan = group.gateway_vlan.unwrap_or_default();
    let is_its =
        |it: &&Listed| it.bridge == group.bridge && it.vlan == vlan && it.address == neighbour;
    let last = listed.iter().find(is_its).and_then(|it| it.claims.first());
    Vec::from_iter(last.filter(|it| it.last_ms >= since_ms).map(|it| it.mac))
}

/// The fields of a ping that a gateway router sends to a neighbour.
fn echo_request(group: &BridgeGroup, neighbour: IpAddr, mac: Mac) -> Fields {
    let own = group.own_address(neighbour).map(|own| own.to_string());
    let own = own.unwrap_or_default();
    let (protocol, from, to, kind) = match neighbour {
        IpAddr::V4(_) => ("icmp", "nw_src", "nw_dst", "icmp_type=8"),
        IpAddr::V6(_) => ("icmp6", "ipv6_src", "ipv6_dst", "icmpv6_type=128"),
    };
    let vlan = group.gateway_vlan.map(|vlan| format!(",dl_vlan={vlan}"));
    let vlan = vlan.unwrap_or_default();
    let bridge_mac = group.bridge_mac;
    Fields {
        text: format!(
            "{vlan},dl_src={bridge_mac},dl_dst={mac},{protocol},{from}={own},{to}={neighbour},nw_ttl=63,{kind}"
        ),
        unsaid: Vec::new(),
    }
}

/// Whether a translation sends the packet out by a port.
fn is_output(translation: &Translation, port: &str) -> bool {
    let is_of_name = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
    let mut actions = translation.datapath_actions.iter();
    actions.any(|actions| actions.split(|c| !is_of_name(c)).any(|word| word == port))
}
