//! The agent's main loop in DPU host mode. Flows and bindings live on the DPU, so this mode only
//! attaches the datapath and counts frames; it never connects to a database or switch.

use std::{fs, sync::Arc};

use anyhow::Context as _;
use neighsteer_common::{node_addresses::NodeAddresses, policy::Policy};
use neighsteer_datapath::netlink::{LinkTable, LinkWatch};
use tokio::time::{MissedTickBehavior, interval};

use super::representors::LinkChanges;
use crate::agent::{
    api::{
        agent_status::AgentStatus,
        http::{self, why::PassiveWhy},
        metrics::Samples,
        socket::{Command, Control},
    },
    config::Config,
    ebpf::attach::{Attachments, InterfacePeer},
    mode::{HostConfig, ModeError},
    process::systemd,
};

/// The IPv4 routes of this network namespace.
const ROUTES: &str = "/proc/thread-self/net/route";
/// `RTF_UP`.
const ROUTE_IS_UP: u32 = 1;

/// Returns the interfaces connected to the DPU. If none are configured, falls back to the interface
/// used by the IPv4 default route.
///
/// # Errors
/// If none is configured and no IPv4 default route is found.
pub(crate) fn interfaces(config: &HostConfig) -> anyhow::Result<Vec<Arc<str>>> {
    if !config.interfaces.is_empty() {
        return Ok(config.interfaces.clone());
    }
    let routes = fs::read_to_string(ROUTES).with_context(|| format!("cannot read {ROUTES}"))?;
    let interface = default_interface(&routes).context(
        "there is no IPv4 default route, so specify the interface that is connected to the DPU \
         with --host-interface",
    )?;
    Ok(vec![interface.into()])
}

/// Parses the contents of `/proc/net/route` and returns the interface for the lowest-metric default
/// route.
fn default_interface(routes: &str) -> Option<&str> {
    let parse_default_route = |line| {
        let fields: Vec<&str> = str::split_whitespace(line).collect();
        let [interface, destination, _, flags, _, _, metric, mask, ..] = *fields else {
            return None;
        };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        let is_default =
            destination == "00000000" && mask == "00000000" && flags & ROUTE_IS_UP != 0;
        let metric: u32 = metric.parse().ok()?;
        if is_default {
            Some((metric, interface))
        } else {
            None
        }
    };
    routes
        .lines()
        .skip(1)
        .filter_map(parse_default_route)
        .min_by_key(|(metric, _)| *metric)
        .map(|(_, interface)| interface)
}

/// Runs the agent on a DPU's host until `shutdown` completes. The eBPF programs stay attached
/// afterwards. `why_handler` serves the `/why` HTTP endpoint.
///
/// # Errors
/// If the agent fails to start or a background task exits.
pub(crate) async fn run(
    config: Config,
    why_handler: PassiveWhy,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    tokio::pin!(shutdown);
    let ovs_run_directory = None; // OVS runs on the DPU.
    let mut control = tokio::select! {
        control = Control::start(&config.state_directory, ovs_run_directory) => control?,
        () = &mut shutdown => return Ok(()),
    };
    http::start(&config, why_handler, &mut control);
    let host = &config.connection.host;
    let initial_interfaces = interfaces(host)?;
    systemd::ready();

    let mut attachments = Attachments::from_config(&config);
    let start = async {
        let mut watch = LinkWatch::start()
            .await
            .context("cannot watch the network interfaces via netlink")?;
        let links = watch.table();
        attachments.set_interfaces(attach_targets(&initial_interfaces, &links));
        let initial_attach = attachments.attach_first();
        initial_attach.await;
        anyhow::Ok((watch, links))
    };
    // Handle commands and signals while the programs are being attached.
    let (mut watch, mut links) = tokio::select! {
        started = start => started?,
        () = &mut shutdown => return Ok(()),
        error = control.reject_while_starting() => return Err(error),
    };

    let mut check_timer = interval(config.check_interval);
    check_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = &mut shutdown => {
                tracing::info!("stopping; keeping eBPF pins for the next start");
                return Ok(());
            }
            changed = watch.changed() => {
                changed?;
                let new_links = watch.table();
                for (from, to) in LinkChanges::between(&links, &new_links).renamed {
                    attachments.on_interface_renamed(&from, &to);
                }
                links = new_links;
            }
            outcome = attachments.next_outcome() => {
                attachments.on_job_finished(outcome);
                continue;
            }
            call = control.next() => {
                call?.answer(|command| handle_command(command, &config, &attachments));
                continue;
            }
            _ = check_timer.tick() => {}
        }
        // The default route may have moved to another interface.
        match interfaces(host) {
            Ok(interfaces) => attachments.set_interfaces(attach_targets(&interfaces, &links)),
            // Keep the programs that are attached.
            Err(error) => tracing::debug!(%error, "cannot find the interface to the DPU"),
        }
        attachments.check();
    }
}

/// Builds an eBPF policy for each interface, using its MAC as the gateway routers' shared MAC.
/// Skips interfaces that are missing or lack a MAC.
fn attach_targets(
    interfaces: &[Arc<str>],
    links: &LinkTable,
) -> impl Iterator<Item = (Arc<str>, InterfacePeer)> {
    links
        .values()
        .filter(|link| interfaces.contains(&link.name))
        .filter_map(|link| {
            let policy = Policy {
                bridge_mac: link.mac?.0,
                gateway_vlan: None,
                node_addresses: NodeAddresses::NONE,
            };
            Some((Arc::clone(&link.name), InterfacePeer::Network(policy)))
        })
}

fn handle_command(
    command: Command,
    config: &Config,
    attachments: &Attachments,
) -> anyhow::Result<serde_json::Value> {
    let expected_interfaces = interfaces(&config.connection.host).unwrap_or_default();
    let status = || AgentStatus::for_dpu_host(config, attachments.status(&expected_interfaces));
    Ok(match command {
        Command::Status => status().into_answer()?,
        Command::Metrics => Samples::from_status(&status()).text()?.into(),
        Command::Nodes => serde_json::json!({}),
        Command::NodeName => serde_json::json!({ "node": status().node }),
        Command::Pause
        | Command::Resume
        | Command::Neighbours
        | Command::Incidents
        | Command::Rates
        | Command::Events(_) => {
            return Err(ModeError::NoDatabase.into());
        }
    })
}

#[cfg(test)]
mod tests {
    use neighsteer_common::ids::Mac;
    use neighsteer_datapath::netlink::Link;

    use super::*;

    /// eth0 and eth1 have usable default routes. eth2's is down, and eth3's has a /1 mask.
    const ROUTES: &str = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth1\t00000000\t0101A8C0\t0003\t0\t0\t200\t00000000\t0\t0\t0
eth0\t00000000\t010011AC\t0003\t0\t0\t100\t00000000\t0\t0\t0
eth2\t00000000\t010011AC\t0002\t0\t0\t0\t00000000\t0\t0\t0
eth3\t00000000\t00000000\t0001\t0\t0\t0\t00000080\t0\t0\t0
eth0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
";

    #[test]
    fn picks_active_default_route_with_lowest_metric() {
        assert_eq!(default_interface(ROUTES), Some("eth0"));
        let head = ROUTES.lines().next().unwrap();
        for input in ["", head, "Iface\neth0\nx y z\n"] {
            assert_eq!(default_interface(input), None, "{input:?}");
        }
    }

    #[test]
    fn configured_interface_must_exist_and_have_mac() {
        let link = |name: &str, mac| Link {
            name: name.into(),
            mac,
        };
        let mac = Mac([2, 0, 0, 0, 0, 1]);
        let links = [
            (1, link("lo", None)),
            (2, link("eth0", Some(mac))),
            (3, link("eth1", Some(mac))),
        ]
        .into();
        let configured: Vec<Arc<str>> = vec!["eth0".into(), "lo".into(), "later".into()];
        let targets: Vec<_> = attach_targets(&configured, &links).collect();
        let [(interface, InterfacePeer::Network(policy))] = targets.as_slice() else {
            panic!("{targets:?}");
        };
        assert_eq!(&**interface, "eth0");
        assert_eq!(policy.bridge_mac, mac.0);
    }
}
