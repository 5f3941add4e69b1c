//! Implements `neighsteer why`, which explains why a network cannot reach an address by checking
//! each step along the path.
//!
//! The steps are the route, the "wire" (whether the neighbour answers a probe), the router's
//! binding, the FDB and the flows.

mod egress_ips;
mod examiner;
mod frames;
mod host;
mod node_checks;
mod probe;
mod question;
pub(super) mod record;
mod running;
mod sender;
mod service;
mod trace;
mod wire;

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    pin::Pin,
    sync::Arc,
};

use anyhow::{bail, ensure};
use neighsteer_contract::why::{Outcome, Why};
use neighsteer_diagnosis::why::{
    Check, CheckedPath, Hop, OnWire, Part, check_answers, check_route, explain_dead_next_hop,
    verdict,
};
use neighsteer_ovn::model::gateway::{Gateway, Path, network_name};

use self::{examiner::Examiner, question::Query};
use crate::{
    agent::api::http::why::WhyRequest,
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        client::source::{FromArgs, Source},
        output::{Finding, print::Output},
    },
};

/// The flags of `neighsteer why`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
This command probes the neighbour from the node's address, which requires the NET_RAW capability. \
A reply changes the routers' rows and the host's neighbour entry, so it asks only the MAC that they \
have, and sends nothing if they disagree. It asks all hosts only if they have no MAC, or if that \
MAC is silent and the running agent knows no other and sees no answered traffic. It also probes an \
EgressIP or VIP of this node, to find another host that has it. With --passive or --from, nothing \
is sent.

The exit code is 0 if every check passed, 1 if a check failed, and 2 if a check was inconclusive. \
Skipping the probe with --passive does not affect the exit code.

Examples:
  neighsteer why shop/blue 172.18.0.9            the UDN blue in the namespace shop
  neighsteer why default 8.8.8.8                 the next hop towards it
  neighsteer why my-namespace/my-pod fd00:18::9
  neighsteer why GR_blue_worker1 172.18.0.9 --passive
  neighsteer why shop/blue 172.18.0.9 --from case.tar.gz")]
pub(crate) struct WhyArgs {
    #[command(flatten)]
    query: Query,
    #[command(flatten)]
    bundle: FromArgs,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The printable result of `why`.
struct Report {
    /// The network's name in Kubernetes.
    network: String,
    router: Arc<str>,
    address: IpAddr,
    verdict: Outcome,
    /// The checks up to the first failure, followed by active redirects and open incidents.
    steps: Vec<Check>,
    /// Whether the host routes the packets, as in local gateway mode.
    is_by_host: bool,
    /// Whether the packets keep the pod's address.
    lacks_snat: bool,
}

/// Checks the path to the address and returns [`Finding::Found`] if a check fails. Otherwise, an
/// inconclusive check is an error, unless it is the probe and was skipped because of `--passive` or
/// `--from`.
pub(crate) async fn run(args: &WhyArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let caveat =
        "a bundle cannot show whether a host answers, and has traces only for some addresses";
    let source = Source::open(&args.bundle, &args.connection, &args.state, caveat, output)?;
    let (report, hops) = examine(&args.query, &source).await?;
    output.report(&report.json(), |output| report.print(&hops, output))?;
    // With `--passive` the user chose not to probe, so an unknown wire state is not an error.
    let is_passive = args.query.passive || source.bundle().is_some();
    let is_skipped_probe = |step: &Check| is_passive && step.part == Part::Wire;
    let inconclusive = report
        .steps
        .iter()
        .find(|step| step.outcome == Outcome::Unknown && !is_skipped_probe(step));
    if report.verdict == Outcome::Wrong {
        return Ok(Finding::Found);
    }
    match inconclusive {
        Some(step) => bail!("the result is unknown: {}", step.found),
        None => Ok(Finding::Clean),
    }
}

/// Runs `why --passive` for the agent's HTTP endpoint `/why`, and returns the report as JSON. No
/// frame is sent.
pub(crate) fn run_passive(
    request: WhyRequest,
) -> Pin<Box<dyn Future<Output = anyhow::Result<serde_json::Value>>>> {
    let source = Source::Live {
        connection: Box::new(request.connection),
        state_dir: request.state_dir,
    };
    let query = Query {
        from: request.from,
        address: request.address,
        passive: true,
        is_http_request: true,
    };
    Box::pin(async move {
        let (report, _) = examine(&query, &source).await?;
        Ok(serde_json::to_value(report.json())?)
    })
}

/// Runs the checks up to the first failure. Returns the report, and the checked neighbours: the
/// route's next hops, or the address itself if it is on-link.
async fn examine(query: &Query, source: &Source) -> anyhow::Result<(Report, Vec<Hop>)> {
    let address = query.address;
    let is_special_address =
        address.is_loopback() || address.is_multicast() || address.is_unspecified();
    ensure!(
        !is_special_address && address != Ipv4Addr::BROADCAST,
        "{address} is not the address of another host"
    );

    // Find the sender's gateway router.
    let model = source.model().await?;
    let northbound = source.northbound(&model).await?;
    let sender = match sender::find(model.topology(), &northbound, &query.from) {
        Ok(sender) => sender,
        Err(error) => {
            return Err(node_checks::explain_no_router(
                source,
                model.topology(),
                &query.from,
                error,
            )
            .await);
        }
    };
    let sender = sender.with_port_towards(model.topology(), &northbound, address);
    let group = sender.group;
    let router = sender.router;
    let gateway = &Gateway::for_group(group)
        .with_nat_addresses(model.rows())
        .with_host_addresses(source.host_addresses(group)?);
    let examiner = Examiner {
        query,
        data_source: source,
        model: &model,
        group,
        gateway,
        router,
    };

    let mut route = check_route(
        &northbound,
        (group, gateway),
        router,
        sender.addresses,
        address,
    );
    host::follow_route(&examiner, &mut route);
    let snat_address = route.source;
    let mut steps = vec![route.check.clone()];
    if sender.has_other_networks {
        let note =
            "the pod's other networks have no gateway router on this node and are not checked";
        steps.push(Part::Route.note(note.to_owned()));
    }

    let path = northbound.path(router, sender.addresses, address);
    steps.extend(host::checks(&examiner, &route, &path).await?);
    if matches!(path, Path::Service(_)) {
        steps.extend(service::checks(&examiner).await?);
    } else {
        steps.extend(egress_ips::probe(&examiner, address).await?);
    }

    steps.extend(examiner.check_snat(&route).await);

    // Check each neighbour on the route, stopping at the first failure.
    let mut hops = Vec::new();
    for &neighbour in &route.neighbors {
        let (probe, checks) = if route.is_by_host {
            // The host routes these packets, so the routers' bindings and flows don't matter.
            host::examine(&examiner, neighbour).await?
        } else {
            let (probe, mut checks) = examiner.examine(neighbour, snat_address).await?;
            node_checks::add_node_faults(&examiner, neighbour, &mut checks).await?;
            (probe, checks)
        };
        let is_unicast_probe = probe.unasked_hosts.is_some();
        steps.extend(checks.into_iter().chain(probe.unasked_hosts));
        let wire = probe.wire;
        let mac = wire.mac(gateway);
        hops.push(Hop {
            address: neighbour,
            mac,
            has_replied: mac.is_some() && matches!(wire, OnWire::Probed(_)),
            is_unicast_probe,
            has_binding: !route.is_by_host && examiner.has_binding(neighbour).await?,
        });
        if verdict(&steps) == Outcome::Wrong {
            if wire.is_silent() {
                steps.extend(explain_dead_next_hop(
                    &northbound,
                    router,
                    &route.neighbors,
                    neighbour,
                ));
            }
            break;
        }
    }

    // Add findings from the running agent.
    if !hops.is_empty() && verdict(&steps) != Outcome::Wrong {
        let is_pod = !sender.addresses.is_empty();
        steps.extend(egress_ips::checks(&examiner, snat_address, is_pod).await);
    }
    steps.extend(running::redirect_notes(source, group, &route.neighbors).await);
    let path = CheckedPath {
        group,
        gateway,
        router,
        address,
        route: &route,
        hops: &hops,
    };
    steps.extend(running::incident_checks(source, path).await);
    if let [
        Hop {
            address: neighbour,
            mac: Some(mac),
            has_replied: true,
            ..
        },
    ] = hops[..]
        && neighbour == address
        && !group.on_link.is_next_hop(address)
        && verdict(&steps) == Outcome::Ok
        && let Some(seen) = running::seen_by_agent(source, group, address).await
    {
        steps.extend(check_answers(address, mac, &seen.record));
    }
    let report = Report {
        network: network_name(router.network.as_deref()),
        router: Arc::clone(&router.name),
        address,
        verdict: verdict(&steps),
        steps,
        is_by_host: route.is_by_host,
        lacks_snat: route.without_snat.is_some(),
    };
    Ok((report, hops))
}

impl Report {
    fn json(&self) -> Why<String> {
        Why {
            network: Some(self.network.clone()),
            router: self.router.to_string(),
            address: self.address,
            verdict: Some(self.verdict),
            steps: self.steps.iter().map(Into::into).collect(),
        }
    }

    fn print(&self, hops: &[Hop], output: &mut Output<'_>) -> io::Result<()> {
        let Self {
            network, address, ..
        } = self;
        writeln!(output, "from the network {network} to {address}")?;
        for step in &self.steps {
            let mark = match step.outcome {
                Outcome::Note => "note",
                Outcome::Ok => "ok",
                Outcome::Unknown => "unknown",
                Outcome::Wrong => "WRONG",
            };
            writeln!(output, "{mark:<9}{:<12}{}", step.part, step.found)?;
            if let Some(advice) = &step.advice {
                writeln!(output, "{:<21}to do: {advice}", "")?;
            }
        }
        let is_neighbour = hops.iter().all(|hop| hop.address == *address);
        let (checked, beyond) = match (is_neighbour, self.is_by_host) {
            (true, true) => (
                format!("between the host and {address}"),
                "that host's firewall and services are",
            ),
            (true, false) => (
                format!("between {} and {address}", self.router),
                "that host's firewall and services are",
            ),
            (false, _) => ("up to the next hop".to_owned(), "the path beyond it is"),
        };
        let mut unchecked = vec!["network policies and egress firewalls"];
        if self.is_by_host {
            unchecked
                .push("this host's forwarding, firewall and NAT, and a UDN's own routing table");
        }
        if self.lacks_snat {
            unchecked.push("whether other hosts have a route back to the pod's own address");
        }
        if hops.iter().any(|hop| hop.is_unicast_probe) {
            unchecked.push("whether a second host has the address");
        }
        match self.verdict {
            Outcome::Ok => writeln!(
                output,
                "nothing is wrong {checked}; {beyond} not checked, and neither are: {}",
                unchecked.join("; ")
            ),
            Outcome::Unknown => writeln!(
                output,
                "no check failed, but it is unknown whether {address} is reachable"
            ),
            Outcome::Wrong | Outcome::Note => Ok(()),
        }
    }
}
