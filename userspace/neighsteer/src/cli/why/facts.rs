//! Reads what there is to know of one neighbour. Nothing is written.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use serde_json::Value;
use tokio::time::sleep;

use super::{WhyArgs, ask::ask};
use crate::{
    agent::{
        Connection, chain,
        clock::Clock,
        control::{Command, request},
        lookups::translate,
        model::Model,
    },
    audit::{DatapathPorts, Fields, Neighbour, PortNames, Translation},
    book::Cause,
    cli::{live, terminal::say},
    ids::Mac,
    mirror::GroupMembers,
    openflow::{
        Port,
        unixctl::{FdbEntry, UnixCtl},
    },
    rows::Rows,
    topology::{BridgeGroup, GatewayRouter},
    why::{Answer, Facts, Part, Step, Wire},
};

/// The agent reads its programs' counters every two seconds.
const READINGS: u32 = 6;
const READING: Duration = Duration::from_millis(500);

/// The neighbours by which a router reaches an address: the address itself, or the next hops of its routes.
pub(super) fn neighbours(
    group: &BridgeGroup,
    router: &GatewayRouter,
    rows: &Rows,
    address: IpAddr,
) -> Vec<IpAddr> {
    if group.on_link.contains(address) {
        return vec![address];
    }
    let routes = rows.routes.values();
    let own = routes.filter(|route| route.output_port.as_deref() == Some(&*router.external_port));
    let hops = own.filter_map(|route| route.next_hop.parse::<IpAddr>().ok());
    let hops: BTreeSet<IpAddr> = hops
        .filter(|hop| hop.is_ipv4() == address.is_ipv4())
        .collect();
    hops.into_iter().collect()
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
    members
        .followers
        .retain(|member| member.port == router.external_port);
    let rows = live::binding_rows(connection, model, [&members]).await?;
    let learnt = |port: &Arc<str>| {
        let mut rows = rows.iter();
        rows.find(|row| row.port == *port && row.ip == neighbour)?
            .mac
    };
    let (learnt_mac, source_mac) = (
        learnt(&router.external_port),
        learnt(&group.source.external_port),
    );
    let port = std::iter::once(&router.external_port);
    let statics = live::static_rows(connection, model, port).await?;
    let static_mac = statics
        .iter()
        .find(|row| row.ip == Some(neighbour))
        .and_then(|row| row.mac);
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

    let mut control = UnixCtl::of_vswitchd(&connection.ovs_run_directory)?
        .connect()
        .await?;
    let names = &PortNames::of(model.rows(), &group.bridge);
    let datapath = DatapathPorts::parse(&control.call("dpif/show", &[]).await?);
    let vlan = group.gateway_vlan.unwrap_or_default();
    let entries = control.fdb_show(&group.bridge).await?;
    let is_its = |entry: &&FdbEntry| Some(entry.mac) == mac && entry.vlan == vlan;
    let port = entries.iter().find(is_its).and_then(|entry| {
        let port = names.name(entry.port?);
        Some((entry.mac, port))
    });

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
    let report = request(&args.state.state_dir, Command::Incidents).await;
    let report = report.ok()?;
    let text = |incident: &Value, key| incident[key].as_str().unwrap_or_default().to_owned();
    let disturbs = |incident: &&Value| {
        let subject = text(incident, "subject");
        let is_here = incident["bridge"].is_null() || incident["bridge"] == *group.bridge;
        let cause = clap::ValueEnum::from_str(&text(incident, "cause"), false).ok();
        is_here
            && match cause {
                Some(
                    Cause::NodeAddressTaken
                    | Cause::Flood
                    | Cause::ForwardingTableFull
                    | Cause::KernelTableFull
                    | Cause::RateLimit,
                ) => true,
                Some(Cause::AddressDisputed | Cause::MacMoves | Cause::NotLearnt) => {
                    subjects.contains(&subject)
                }
                Some(Cause::Scan) => *subject == *router.external_port,
                _ => false,
            }
    };
    let open = report.get("open")?.as_array()?;
    let incident = open.iter().find(disturbs)?;
    let what = format!("{}; {}", text(incident, "what"), text(incident, "effect"));
    Some(Step::wrong(Part::Incident, what, text(incident, "advice")))
}

/// The MAC addresses that the running agent has seen for a neighbour; none without an agent.
async fn seen(args: &WhyArgs, group: &BridgeGroup, neighbour: IpAddr, since_ms: i64) -> Vec<Mac> {
    let listed = request(&args.state.state_dir, Command::Neighbours).await;
    let listed = listed.unwrap_or_default();
    let mut listed = listed.as_array().into_iter().flatten();
    let vlan = group.gateway_vlan.unwrap_or_default();
    let entry = listed.find(|it| {
        it["bridge"] == *group.bridge
            && it["vlan"] == vlan
            && it["address"] == neighbour.to_string()
    });
    let claims = entry
        .and_then(|it| it["claims"].as_array())
        .into_iter()
        .flatten();
    let last = claims
        .take(1)
        .filter(|claim| claim["last_ms"].as_i64() >= Some(since_ms))
        .filter_map(|claim| claim["mac"].as_str()?.parse().ok());
    last.collect()
}

/// The fields of a ping that a gateway router sends to a neighbour.
fn echo_request(group: &BridgeGroup, neighbour: IpAddr, mac: Mac) -> Fields {
    let own = group.own_address(neighbour).map(|own| own.to_string());
    let own = own.unwrap_or_default();
    let (protocol, from, to, kind) = match neighbour {
        IpAddr::V4(_) => ("icmp", "nw_src", "nw_dst", "icmp_type=8"),
        IpAddr::V6(_) => ("icmp6", "ipv6_src", "ipv6_dst", "icmpv6_type=128"),
    };
    let vlan = group
        .gateway_vlan
        .map(|vlan| format!(",dl_vlan={vlan}"))
        .unwrap_or_default();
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
