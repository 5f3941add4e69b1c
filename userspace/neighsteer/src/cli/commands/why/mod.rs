//! `neighsteer why`: why a network cannot reach an address.

mod facts;
mod probe;

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, ensure};
use serde::Serialize;

use crate::{
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        client::live,
        output::{Finding, Output},
    },
    topology::{BridgeGroup, GatewayRouter, Topology},
    why::{Part, Step, follow},
};

/// The flags of `neighsteer why`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
This command asks for the neighbour on the wire, as arping and ndisc6 do: up to three times, from the node's
address. With --passive it sends nothing.

Exit code 1 where something is wrong.

Examples:
  neighsteer why blue 172.18.0.9
  neighsteer why default 8.8.8.8                 the next hop on the way to it
  neighsteer why my-namespace/my-pod fd00:18::9
  neighsteer why GR_blue_worker1 172.18.0.9 --passive")]
pub(crate) struct WhyArgs {
    /// A network (`default` is the default one), a gateway router, or a pod as NAMESPACE/POD
    #[arg(value_name = "NETWORK|ROUTER|POD")]
    from: String,
    /// The address that it cannot reach
    address: IpAddr,
    /// Send nothing: take what the running agent has seen
    #[arg(long)]
    passive: bool,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// What was found.
#[derive(Serialize)]
struct Report {
    router: std::sync::Arc<str>,
    address: IpAddr,
    /// The way, up to the first step that is wrong.
    steps: Vec<Step>,
}

/// Follows the way to the address; [`Finding::Found`] where something on it is wrong.
pub(crate) async fn run(args: &WhyArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let address = args.address;
    let is_of_no_host = address.is_loopback() || address.is_multicast() || address.is_unspecified();
    ensure!(
        !is_of_no_host && address != Ipv4Addr::BROADCAST,
        "{address} is no address of another host"
    );
    let connection = args.connection.parse(live::TIMEOUT)?;
    let model = live::model(&connection).await?;
    let from = match args.from.split_once('/') {
        Some((namespace, pod)) => live::network_of_pod(&connection, &model, namespace, pod).await?,
        None => args.from.clone(),
    };
    let (group, router) = find(model.topology(), &from)?;
    let is_own = group.node_addresses.contains(&address);
    let neighbours = match is_own {
        true => vec![address],
        false => facts::neighbours(group, router, model.rows(), address),
    };
    let mut steps = vec![route(router, group, address, &neighbours)];
    let mut subjects: Vec<String> = neighbours.iter().map(ToString::to_string).collect();
    let mut is_asked = true;
    // To itself the node needs no wire.
    for neighbour in neighbours.iter().copied().filter(|_| !is_own) {
        let facts = facts::gather(args, &connection, &model, group, router, neighbour).await?;
        steps.extend(follow(&facts));
        is_asked &= facts.wire.is_asked;
        subjects.extend(facts.wire.macs.iter().map(ToString::to_string));
        if steps.iter().any(|step| !step.is_right) {
            break;
        }
    }
    if steps.iter().all(|step| step.is_right) {
        steps.extend(facts::disturbance(args, group, router, &subjects).await);
    }
    let report = Report {
        router: router.name.clone(),
        address,
        steps,
    };
    let is_wrong = report.steps.iter().any(|step| !step.is_right);
    output.report(&report, |output| {
        for step in &report.steps {
            let mark = if step.is_right { "ok" } else { "WRONG" };
            writeln!(output, "{mark:<7}{:<12}{}", step.part, step.found)?;
            if let Some(advice) = &step.advice {
                writeln!(output, "{:<19}to do: {advice}", "")?;
            }
        }
        let router = &router.name;
        match (is_wrong, is_asked) {
            (true, _) => Ok(()),
            (false, true) => writeln!(output, "nothing is wrong between {router} and the wire"),
            (false, false) => writeln!(
                output,
                "nothing is wrong on this node; whether the neighbour answers was not asked"
            ),
        }
    })?;
    Ok(Finding::if_any(is_wrong))
}

/// The gateway router of that name, or of the network of that name.
fn find<'a>(
    topology: &'a Topology,
    name: &str,
) -> anyhow::Result<(&'a BridgeGroup, &'a GatewayRouter)> {
    let routers = topology.groups.iter().flat_map(|group| {
        let routers = std::iter::once(&group.source).chain(&group.followers);
        routers.map(move |router| (group, router))
    });
    let is_meant = |router: &GatewayRouter| match &router.network {
        _ if *router.name == *name => true,
        // The network's name in OVN has a prefix where the network is cluster-wide or in a namespace.
        // `default` is nobody's own network, whatever tenants call theirs.
        Some(network) => {
            name != "default" && (**network == *name || is_same_network(network, name))
        }
        None => name == "default",
    };
    let mut found = routers.filter(|(_, router)| is_meant(router));
    let first = found.next().with_context(|| {
        format!("no gateway router of this node shares a bridge and belongs to {name}; see `neighsteer topology`")
    })?;
    if let Some((_, other)) = found.next() {
        let (one, other) = (&first.1.name, &other.name);
        anyhow::bail!("{name} may be {one} or {other}: give the router");
    }
    Ok(first)
}

/// Whether OVN's name of a network is `cluster_udn_NAME` or `NAMESPACE_NAME`.
fn is_same_network(network: &str, name: &str) -> bool {
    let short = network.strip_prefix("cluster_udn_");
    short.or_else(|| Some(network.split_once('_')?.1)) == Some(name)
}

fn route(
    router: &GatewayRouter,
    group: &BridgeGroup,
    address: IpAddr,
    neighbours: &[IpAddr],
) -> Step {
    let (router, bridge) = (&router.name, &group.bridge);
    let found = match neighbours {
        [] => {
            let found = format!("{router} has no route to {address}");
            let advice = "look at the network's and the node's routes: ovnkube-node copies the node's next hops";
            return Step::wrong(Part::Route, found, advice);
        }
        [_] if group.node_addresses.contains(&address) => format!("{address} is this node"),
        [one] if *one == address => format!("{address} is a neighbour of {router} on {bridge}"),
        hops => {
            let hops: Vec<_> = hops.iter().map(ToString::to_string).collect();
            let hops = hops.join(", ");
            format!("{router} reaches {address} through {hops} on {bridge}")
        }
    };
    Step::right(Part::Route, found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Network, Node};

    #[test]
    fn a_network_is_found_by_its_own_name_and_by_that_of_ovn() {
        let networks = [
            Network::default_network(),
            Network::user_defined("cluster_udn_blue", 6),
            Network::user_defined("shop_green", 7),
            Network::user_defined("shop_default", 8),
        ];
        let topology = Node::new(&networks).topology();
        let network = |name: &str| find(&topology, name).map(|(_, router)| router.network.clone());
        assert_eq!(network("default").unwrap(), None);
        for (name, expected) in [
            ("blue", "cluster_udn_blue"),
            ("green", "shop_green"),
            ("shop_green", "shop_green"),
        ] {
            assert_eq!(network(name).unwrap().as_deref(), Some(expected));
        }
        let router = &topology.groups[0].followers[0];
        assert_eq!(network(&router.name).unwrap(), router.network);
        let error = network("red").unwrap_err().to_string();
        assert!(error.contains("belongs to red"), "{error}");
    }
}
