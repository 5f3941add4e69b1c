//! Lets commands read from either the live node or a recorded bundle through a single interface.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use neighsteer_diagnosis::{
    audit::{DatapathPorts, Observed, PortNames},
    evidence::HostLinks,
    node_checks::Meters,
};
use neighsteer_openflow::{
    flow::InstalledFlow,
    switch::Switch,
    unixctl::{FdbEntry, UnixCtlSession},
};
use neighsteer_ovn::{
    base::time::Now,
    mirroring::{
        mirror::{BindingRow, GroupMembers},
        statics::StaticRow,
    },
    model::{gateway::Northbound, topology::BridgeGroup},
};
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use serde::de::DeserializeOwned;

use super::live;
use crate::{
    agent::{
        api::socket::{Command, request_as},
        clock::Clock,
        config::Connection,
        model::Model,
        monitor::{
            kernel,
            needs::read as read_meters,
            resubmits::{TraceSource, observe},
        },
    },
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        bundle::{Bundle, parts},
        output::{print::Output, terminal::print_to_stderr},
    },
};

/// The flag that names a bundle.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FromArgs {
    /// Read the bundle in this archive or folder instead of the node; `-` is standard input. No
    /// privileges are needed
    #[arg(id = "bundle", long = "from", value_name = "FILE")]
    file: Option<PathBuf>,
}

impl FromArgs {
    /// Opens the bundle passed to `--from`, if any, and labels `output` with its node name.
    ///
    /// Also prints a note to standard error with the node name, the recording time and `caveat`,
    /// which explains what a recording cannot show.
    pub(crate) fn open(
        &self,
        caveat: &str,
        output: &mut Output<'_>,
    ) -> anyhow::Result<Option<Bundle>> {
        let Some(path) = &self.file else {
            return Ok(None);
        };
        let bundle = Bundle::open(path)?;
        let name = &bundle.manifest.node;
        let time = bundle.time();
        if let Some(node) = &mut output.node {
            // Use the recorded name instead of this machine's.
            node.explicit = Some(name.clone());
        }
        let time = time.strftime("%Y-%m-%d %H:%M:%S UTC");
        print_to_stderr(&format!(
            "note: this is node {name} as it was at {time}; {caveat}"
        ));
        Ok(Some(bundle))
    }
}

/// A command's data source: the live node or a recorded bundle.
#[derive(Debug)]
pub(crate) enum Source {
    Live {
        connection: Box<Connection>,
        state_dir: PathBuf,
    },
    Recorded {
        bundle: Arc<Bundle>,
        /// The bundle part to read `MAC_Binding` rows from.
        bindings_part: &'static str,
    },
}

impl From<Arc<Bundle>> for Source {
    fn from(bundle: Arc<Bundle>) -> Self {
        Self::Recorded {
            bundle,
            bindings_part: parts::BINDINGS,
        }
    }
}

impl Source {
    /// Opens the bundle selected by `from`, defaulting to the live node. See [`FromArgs::open`] for
    /// `caveat`.
    pub(crate) fn open(
        from: &FromArgs,
        connection: &ConnectionArgs,
        state: &StateArgs,
        caveat: &str,
        output: &mut Output<'_>,
    ) -> anyhow::Result<Self> {
        let Some(bundle) = from.open(caveat, output)? else {
            return Ok(Self::Live {
                connection: Box::new(connection.parse(crate::cli::databases::TIMEOUT)?),
                state_dir: state.state_dir.clone(),
            });
        };
        if let Err(error) = bundle.answer::<serde::de::IgnoredAny>(Command::Status) {
            print_to_stderr(&format!(
                "note: continuing without the agent's state: {error}"
            ));
        }
        Ok(Arc::new(bundle).into())
    }

    /// Returns the bundle, or `None` for a live node.
    pub(crate) fn bundle(&self) -> Option<&Bundle> {
        match self {
            Self::Live { .. } => None,
            Self::Recorded { bundle, .. } => Some(bundle),
        }
    }

    /// Switches to a bundle's second recording of `MAC_Binding` rows. Returns false if there is
    /// none, or it is already in use.
    pub(crate) fn use_later_bindings(&mut self) -> bool {
        let Self::Recorded {
            bundle,
            bindings_part,
        } = self
        else {
            return false;
        };
        let has_later = *bindings_part == parts::BINDINGS && bundle.has(parts::LATER_BINDINGS);
        if has_later {
            *bindings_part = parts::LATER_BINDINGS;
        }
        has_later
    }

    /// Returns the current time or, for a bundle, the time its `MAC_Binding` rows were recorded.
    pub(crate) fn now(&self) -> Now {
        let mut now = Clock::start().now();
        if let Self::Recorded {
            bundle,
            bindings_part,
        } = self
        {
            now.wall_ms = bundle.read_at_ms(bindings_part);
        }
        now
    }

    /// Returns the agent's response to a read-only command.
    pub(crate) async fn query_agent<T: DeserializeOwned>(
        &self,
        command: Command,
    ) -> anyhow::Result<T> {
        match self {
            Self::Live { state_dir, .. } => Ok(request_as(state_dir, command).await?),
            Self::Recorded { bundle, .. } => bundle.answer(command),
        }
    }

    pub(crate) async fn model(&self) -> anyhow::Result<Model> {
        match self {
            Self::Live { connection, .. } => live::model(connection).await,
            Self::Recorded { bundle, .. } => bundle.model(),
        }
    }

    /// Reads the model, including routers on other chassis, which the topology lists as skipped.
    pub(crate) async fn model_of_every_chassis(&self) -> anyhow::Result<Model> {
        match self {
            Self::Live { connection, .. } => live::model_of_every_chassis(connection).await,
            Self::Recorded { bundle, .. } => bundle.model_of_every_chassis(),
        }
    }

    pub(crate) async fn northbound(&self, model: &Model) -> anyhow::Result<Northbound> {
        match self {
            Self::Live { connection, .. } => live::northbound(connection, model).await,
            Self::Recorded { bundle, .. } => bundle.northbound(),
        }
    }

    /// Reads OVN's meters. The result is empty if the database is unreachable. Bundles without
    /// meters fall back to assumed values.
    pub(crate) async fn meters(&self) -> Meters {
        match self {
            Self::Live { connection, .. } => read_meters(connection).await,
            Self::Recorded { bundle, .. } => bundle.meters(),
        }
    }

    /// Reads the `MAC_Binding` rows for all routers in `groups`. Malformed rows are skipped, as are
    /// IPv6 rows on a DPU.
    pub(crate) async fn binding_rows<'a>(
        &self,
        model: &Model,
        groups: impl IntoIterator<Item = &'a GroupMembers>,
    ) -> anyhow::Result<Vec<BindingRow>> {
        match self {
            Self::Live { connection, .. } => live::binding_rows(connection, model, groups).await,
            Self::Recorded {
                bundle,
                bindings_part,
            } => {
                let members = groups
                    .into_iter()
                    .flat_map(|group| group.source.iter().chain(&group.followers));
                bundle.binding_rows(
                    bindings_part,
                    &members.map(|member| Arc::clone(&member.port)).collect(),
                )
            }
        }
    }

    /// Reads the `Static_MAC_Binding` rows for the given ports.
    pub(crate) async fn static_rows<'a>(
        &self,
        model: &Model,
        ports: impl Iterator<Item = &'a Arc<str>>,
    ) -> anyhow::Result<Vec<StaticRow>> {
        match self {
            Self::Live { connection, .. } => live::static_rows(connection, model, ports).await,
            Self::Recorded { bundle, .. } => bundle.static_rows(&ports.cloned().collect()),
        }
    }

    pub(crate) async fn flows(&self, bridge: &str) -> anyhow::Result<Vec<InstalledFlow>> {
        match self {
            Self::Live { connection, .. } => {
                let switch = Switch::new(&connection.ovs_run_directory);
                Ok(switch.dump_flows(bridge, None).await?)
            }
            Self::Recorded { bundle, .. } => bundle.flows(bridge),
        }
    }

    /// The host's addresses on the group's network.
    pub(crate) fn host_addresses(&self, group: &BridgeGroup) -> anyhow::Result<Vec<IpAddr>> {
        let mut addresses = self.host_links(group)?.addresses;
        let on_bridge = addresses.remove(&*group.bridge);
        let wanted = group.addresses_off_bridge();
        let off_bridge = addresses
            .into_values()
            .find(|own| own.iter().any(|ip| wanted.contains(ip)));
        Ok(off_bridge.or(on_bridge).unwrap_or_default())
    }

    /// The state of the host's interfaces, with its neighbours on the group's network.
    pub(crate) fn host_links(&self, group: &BridgeGroup) -> anyhow::Result<HostLinks> {
        Ok(match self {
            Self::Live { .. } => kernel::host_links([group]),
            Self::Recorded { bundle, .. } => bundle.host()?.links,
        })
    }

    /// Lists the kernel interfaces that are down or have no carrier.
    pub(crate) fn without_carrier(&self) -> anyhow::Result<BTreeSet<String>> {
        Ok(match self {
            Self::Live { .. } => without_carrier(),
            Self::Recorded { bundle, .. } => bundle.host()?.without_carrier,
        })
    }

    /// Connects to the ovs-vswitchd control socket, or replays its replies from the bundle.
    pub(crate) async fn control(&self) -> anyhow::Result<Control<'_>> {
        Ok(match self {
            Self::Live { connection, .. } => Control::Live(
                live::control(connection).await?,
                &connection.ovs_run_directory,
            ),
            Self::Recorded { bundle, .. } => Control::Recorded(bundle),
        })
    }
}

/// Lists the kernel interfaces that are down or have no carrier (`IFF_RUNNING` is unset). Returns
/// an empty set on error.
pub(crate) fn without_carrier() -> BTreeSet<String> {
    getifaddrs()
        .into_iter()
        .flatten()
        .filter(|address| !address.flags.contains(InterfaceFlags::IFF_RUNNING))
        .map(|address| address.interface_name)
        .collect()
}

/// Access to ovs-vswitchd: either a live control socket and run directory, or the replies recorded
/// in a bundle.
#[derive(Debug)]
pub(crate) enum Control<'a> {
    Live(UnixCtlSession, &'a Path),
    Recorded(&'a Bundle),
}

/// Returned when a bundle does not contain `ofproto/trace` output for the requested frame.
#[derive(Debug, thiserror::Error)]
#[error("the bundle has no trace of this frame")]
pub(crate) struct NotTraced;

impl Control<'_> {
    /// Reads the flows, ports and FDB entries of the group's bridge.
    pub(crate) async fn observe(
        &mut self,
        group: &BridgeGroup,
        model: &Model,
    ) -> anyhow::Result<Observed> {
        match self {
            Self::Live(session, directory) => {
                observe(group, model.rows(), &Switch::new(*directory), session).await
            }
            Self::Recorded(bundle) => Ok(Observed {
                flows: bundle.flows(&group.bridge)?,
                ports: bundle.ports(&group.bridge)?,
                fdb: bundle.fdb(&group.bridge)?,
                names: PortNames::from_rows(model.rows(), &group.bridge),
            }),
        }
    }

    pub(crate) async fn fdb(&mut self, bridge: &str) -> anyhow::Result<Vec<FdbEntry>> {
        match self {
            Self::Live(session, _) => Ok(session.fdb_show(bridge).await?),
            Self::Recorded(bundle) => bundle.fdb(bridge),
        }
    }

    pub(crate) async fn datapath_ports(&mut self) -> anyhow::Result<DatapathPorts> {
        let text = match self {
            Self::Live(session, _) => session.call("dpif/show", &[]).await?,
            Self::Recorded(bundle) => bundle.datapath_ports()?,
        };
        Ok(DatapathPorts::parse(&text))
    }
}

impl TraceSource for Control<'_> {
    async fn trace_text(&mut self, bridge: &str, flow: &str) -> anyhow::Result<String> {
        match self {
            Self::Live(session, _) => session.trace_text(bridge, flow).await,
            Self::Recorded(bundle) => Ok(bundle.trace(bridge, flow)?.ok_or(NotTraced)?.to_owned()),
        }
    }
}
