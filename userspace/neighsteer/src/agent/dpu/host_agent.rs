//! The agent on the host of a DPU only attaches the datapath and counts frames. It opens no database and has
//! no switch: flows and bindings are on the DPU.

use std::{fs, sync::Arc};

use anyhow::Context as _;
use tokio::time::{MissedTickBehavior, interval};

use super::representors::LinkChanges;
use crate::{
    agent::{
        api::{
            agent_status::AgentStatus,
            http::{self, why::PassiveWhy},
            metrics::Samples,
            socket::{Command, Control},
        },
        config::Config,
        ebpf::attach::{Attachments, Behind},
        mode::{HostConfig, ModeError},
        process::systemd,
    },
    datapath::netlink::{LinkTable, LinkWatch},
};
use neighsteer_common::{NodeAddresses, Policy};

/// The IPv4 routes of this network namespace.
const ROUTES: &str = "/proc/thread-self/net/route";
/// `RTF_UP`.
const ROUTE_IS_UP: u32 = 1;

/// The interfaces that lead to the DPU: the configured ones, or else that of the IPv4 default route.
///
/// # Errors
/// If none is configured and no IPv4 default route is found.
pub fn interfaces(config: &HostConfig) -> anyhow::Result<Vec<Arc<str>>> {
    if !config.interfaces.is_empty() {
        return Ok(config.interfaces.clone());
    }
    let routes = fs::read_to_string(ROUTES).with_context(|| format!("cannot read {ROUTES}"))?;
    let interface = default_interface(&routes).context(
        "no interface was named and there is no IPv4 default route: name the interface that leads to \
         the DPU by --host-interface",
    )?;
    Ok(vec![interface.into()])
}

/// The interface of the default route with the lowest metric, in a text of `/proc/net/route`.
fn default_interface(routes: &str) -> Option<&str> {
    let default = |line| {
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
    let defaults = routes.lines().skip(1).filter_map(default);
    defaults
        .min_by_key(|(metric, _)| *metric)
        .map(|(_, interface)| interface)
}

/// Runs the agent on a DPU's host until `shutdown` completes. The eBPF programs stay attached
/// afterwards.
///
/// # Errors
/// If the agent cannot start, or one of its tasks has ended.
pub(crate) async fn run(
    config: Config,
    why: PassiveWhy,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    tokio::pin!(shutdown);
    let mut control = tokio::select! {
        control = Control::start(&config.state_directory, None) => control?,
        () = &mut shutdown => return Ok(()),
    };
    http::start(&config, why, &mut control);
    let host = &config.connection.host;
    let first = interfaces(host)?;
    systemd::ready();

    let mut attachments = Attachments::from_config(&config);
    let start = async {
        let mut watch = LinkWatch::start()
            .await
            .context("cannot watch the network interfaces by netlink")?;
        let links = watch.table();
        attachments.want_only(present(&first, &links));
        attachments.attach_first().await;
        anyhow::Ok((watch, links))
    };
    // Handle commands and signals while the programs are being attached.
    let (mut watch, mut links) = tokio::select! {
        started = start => started?,
        () = &mut shutdown => return Ok(()),
        error = control.reject_while_starting() => return Err(error),
    };

    let mut check = interval(config.check_interval);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = &mut shutdown => {
                tracing::info!("stopping; pins stay for the next start");
                return Ok(());
            }
            changed = watch.changed() => {
                changed?;
                let now = watch.table();
                for (from, to) in LinkChanges::between(&links, &now).renamed {
                    attachments.renamed(&from, &to);
                }
                links = now;
            }
            Some(outcome) = attachments.finished() => {
                attachments.note(outcome);
                continue;
            }
            call = control.next() => {
                call?.answer(|command| answer(command, &config, &attachments));
                continue;
            }
            _ = check.tick() => {}
        }
        // The default route may have moved to another interface.
        match interfaces(host) {
            Ok(interfaces) => attachments.want_only(present(&interfaces, &links)),
            // Keep the programs that are attached.
            Err(error) => tracing::debug!(%error, "no interface"),
        }
        attachments.check();
    }
}

/// Returns the `interfaces` that exist and have a MAC, each with an eBPF policy that has this MAC as the gateway routers'
/// shared MAC.
fn present(interfaces: &[Arc<str>], links: &LinkTable) -> impl Iterator<Item = (Arc<str>, Behind)> {
    let existing = links
        .values()
        .filter(|link| interfaces.contains(&link.name));
    existing.filter_map(|link| {
        let policy = Policy {
            bridge_mac: link.mac?.0,
            gateway_vlan: None,
            node_addresses: NodeAddresses::NONE,
        };
        Some((Arc::clone(&link.name), Behind::Network(policy)))
    })
}

fn answer(
    command: Command,
    config: &Config,
    attachments: &Attachments,
) -> anyhow::Result<serde_json::Value> {
    let expected = interfaces(&config.connection.host).unwrap_or_default();
    let status = || AgentStatus::of_dpu_host(config, attachments.status(&expected));
    Ok(match command {
        Command::Status => serde_json::to_value(status().with_problems())?,
        Command::Metrics => Samples::of(&status()).text()?.into(),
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
    use super::*;
    use crate::{datapath::netlink::Link, ids::Mac};

    const ROUTES: &str = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth1\t00000000\t0101A8C0\t0003\t0\t0\t200\t00000000\t0\t0\t0
eth0\t00000000\t010011AC\t0003\t0\t0\t100\t00000000\t0\t0\t0
eth2\t00000000\t010011AC\t0002\t0\t0\t0\t00000000\t0\t0\t0
eth3\t00000000\t00000000\t0001\t0\t0\t0\t00000080\t0\t0\t0
eth0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
";

    #[test]
    fn the_default_route_that_is_up_and_cheapest_names_the_interface() {
        assert_eq!(default_interface(ROUTES), Some("eth0"));
        let head = ROUTES.lines().next().unwrap();
        for nothing in ["", head, "Iface\neth0\nx y z\n"] {
            assert_eq!(default_interface(nothing), None, "{nothing:?}");
        }
    }

    #[test]
    fn an_interface_that_was_named_is_wanted_once_it_is_there_and_has_an_address() {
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
        let named: Vec<Arc<str>> = vec!["eth0".into(), "lo".into(), "later".into()];
        let present: Vec<_> = present(&named, &links).collect();
        let [(interface, Behind::Network(policy))] = &*present else {
            panic!("{present:?}");
        };
        assert_eq!((&**interface, policy.bridge_mac), ("eth0", mac.0));
    }
}
