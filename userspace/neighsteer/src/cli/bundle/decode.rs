//! Decodes a bundle's parts into the same types that commands use when reading from a live node.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::{Context as _, anyhow, bail};
use neighsteer_diagnosis::node_checks::Meters;
use neighsteer_openflow::{
    description::PortDescription,
    flow::InstalledFlow,
    parse::parse_dump,
    unixctl::{FdbEntry, parse_fdb},
};
use neighsteer_ovn::{
    mirroring::{mirror::BindingRow, statics::StaticRow},
    model::{
        constants::SYSTEM_ID_KEY,
        gateway::Northbound,
        representor::Representors,
        rows::monitored::Table,
        topology::{Dpu, host_ports_in_flows},
    },
};
use neighsteer_ovsdb::{cache::Change, value::Row};
use serde::de::DeserializeOwned;

use super::{
    Bundle,
    parts::{self, Host},
};
use crate::{
    agent::{api::socket::Command, mode::NodeMode, model::Model},
    cli::databases::{self, DATABASES},
};

/// Which routers a model includes: only this chassis', or those of every chassis.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Routers {
    Local,
    All,
}

impl Bundle {
    /// Returns the agent's recorded response to `command`.
    pub(crate) fn answer<T: DeserializeOwned>(&self, command: Command) -> anyhow::Result<T> {
        let (_, name) = parts::ANSWERS
            .iter()
            .find(|(recorded, _)| *recorded == command)
            .context("bundles do not record this command")?;
        self.json(name)
    }

    pub(crate) fn host(&self) -> anyhow::Result<Host> {
        self.json(parts::HOST)
    }

    /// Rebuilds the model of the node's bridges and gateway routers.
    pub(crate) fn model(&self) -> anyhow::Result<Model> {
        self.build_model(Routers::Local)
    }

    /// Like [`Self::model`], but includes routers on other chassis.
    pub(crate) fn model_of_every_chassis(&self) -> anyhow::Result<Model> {
        self.build_model(Routers::All)
    }

    fn build_model(&self, routers: Routers) -> anyhow::Result<Model> {
        // Commands do without these parts if they cannot read them, and could then find no fault.
        self.ensure_intact(|part| [parts::METERS, parts::ROUTING].contains(&part))?;
        let mut model = Model::default();
        for database in DATABASES {
            let chassis = databases::external_id(&model, SYSTEM_ID_KEY).ok();
            let is_on_other_chassis = |row: &Row| {
                let options = row.string_map("options").unwrap_or_default();
                options.get("chassis") != chassis.as_ref()
            };
            self.for_each_row(parts::database(database), |change| {
                let is_router = &*change.table == Table::LogicalRouter.name();
                let is_remote_router =
                    || is_router && change.new.as_ref().is_some_and(is_on_other_chassis);
                if routers == Routers::All || !is_remote_router() {
                    model.apply(&[change]);
                }
            })?;
        }
        model.dpu = dpu(self.host()?)?;
        model.rebuild();
        for query in &model.host_queries {
            // As on a node whose ovs-vswitchd does not answer, a missing part is no evidence.
            let flows = self.flows(&query.bridge).unwrap_or_default();
            let fdb = self.fdb(&query.bridge).unwrap_or_default();
            let evidence = query.evidence(host_ports_in_flows(&flows, query.mac), &fdb);
            model.host_answers.insert(query.clone(), evidence);
        }
        if !model.host_answers.is_empty() {
            model.rebuild();
        }
        Ok(model)
    }

    pub(crate) fn northbound(&self) -> anyhow::Result<Northbound> {
        let mut northbound = Northbound::default();
        self.for_each_row(parts::ROUTING, |change| {
            if let Some(row) = &change.new {
                northbound.insert(&change.table, change.uuid, row);
            }
        })?;
        Ok(northbound)
    }

    /// Reads OVN's rate limits. If they cannot be read, the result is marked as assumed.
    pub(crate) fn meters(&self) -> Meters {
        let mut meters = Meters::default();
        let mut insert = |change: Change| {
            if let Some(row) = &change.new {
                meters.insert(&change.table, change.uuid, row);
            }
        };
        // In bundles from 0.4.0 and earlier, the gateway mode is only available from this part.
        self.for_each_row(parts::ROUTING, &mut insert).ok();
        meters.are_assumed = self.for_each_row(parts::METERS, &mut insert).is_err();
        meters
    }

    /// Reads the `MAC_Binding` rows for `ports` from `part`, skipping unparsable rows and, on a
    /// DPU, IPv6 rows. Fails if the bundle omitted the rows for any of the ports.
    pub(crate) fn binding_rows(
        &self,
        part: &str,
        ports: &BTreeSet<Arc<str>>,
    ) -> anyhow::Result<Vec<BindingRow>> {
        if let Some(port) = self.manifest.bindings_left_out.intersection(ports).next() {
            bail!(
                "the node had too many MAC_Binding rows, and the bundle lacks the rows for {port}: \
                 run this command on the node"
            );
        }
        let ipv4_only = self.host()?.mode == NodeMode::Dpu;
        let is_wanted =
            |row: &BindingRow| ports.contains(&row.port) && (!ipv4_only || row.ip.is_ipv4());
        let mut rows = Vec::new();
        self.for_each_row(part, |Change { uuid, new, .. }| {
            let row = new.and_then(|row| BindingRow::parse(uuid, &row).ok());
            if let Some(row) = row
                && is_wanted(&row)
            {
                rows.push(row);
            }
        })?;
        Ok(rows)
    }

    /// Reads the `Static_MAC_Binding` rows for `ports`, skipping unparsable rows. Fails if the
    /// bundle omitted the rows for any of the ports.
    pub(crate) fn static_rows(&self, ports: &BTreeSet<Arc<str>>) -> anyhow::Result<Vec<StaticRow>> {
        if let Some(port) = self
            .manifest
            .static_bindings_left_out
            .intersection(ports)
            .next()
        {
            bail!(
                "the node had too many Static_MAC_Binding rows, and the bundle lacks the rows for \
                 {port}: run this command on the node"
            );
        }
        let mut rows = Vec::new();
        self.for_each_row(parts::STATIC_BINDINGS, |Change { uuid, new, .. }| {
            let row = new.and_then(|row| StaticRow::parse(uuid, &row).ok());
            if let Some(row) = row
                && ports.contains(&row.port)
            {
                rows.push(row);
            }
        })?;
        Ok(rows)
    }

    pub(crate) fn flows(&self, bridge: &str) -> anyhow::Result<Vec<InstalledFlow>> {
        self.parse(&parts::flows(bridge), |text| Ok(parse_dump(text)?))
    }

    pub(crate) fn ports(&self, bridge: &str) -> anyhow::Result<Vec<PortDescription>> {
        self.parse(&parts::ports(bridge), parts::decode_ports)
    }

    pub(crate) fn fdb(&self, bridge: &str) -> anyhow::Result<Vec<FdbEntry>> {
        self.parse(&parts::fdb(bridge), |text| {
            parse_fdb(text).map_err(|line| anyhow!("{line:?} is not a forwarding entry"))
        })
    }

    /// The output of `dpif/show`.
    pub(crate) fn datapath_ports(&self) -> anyhow::Result<String> {
        self.parse(parts::DATAPATH_PORTS, |text| Ok(text.to_owned()))
    }

    /// Returns the recorded `ofproto/trace` output for `flow`, if any.
    pub(crate) fn trace(&self, bridge: &str, flow: &str) -> anyhow::Result<Option<&str>> {
        let traces = match self.traces.get() {
            Some(traces) => traces,
            None => {
                let traces = self.json(parts::TRACES)?;
                self.traces.get_or_init(|| traces)
            }
        };
        let trace = traces.get(bridge).and_then(|traces| traces.get(flow));
        Ok(trace.map(String::as_str))
    }

    fn for_each_row(&self, name: &str, on_row: impl FnMut(Change)) -> anyhow::Result<()> {
        self.parse(name, |text| parts::decode_rows(text, on_row))
    }
}

/// Rebuilds the recorded representors, or returns `None` if the node is not a DPU.
fn dpu(host: Host) -> anyhow::Result<Option<Dpu>> {
    if host.mode != NodeMode::Dpu {
        return Ok(None);
    }
    let configured = host
        .representors
        .iter()
        .map(|flag| flag.parse())
        .collect::<Result<_, String>>()
        .map_err(|error| anyhow!("the bundle's part {} is damaged: {error}", parts::HOST))?;
    let mut representors = Representors::new(configured);
    for (interface, sysfs_result) in host.switch_ports {
        representors.cache(&interface, sysfs_result);
    }
    Ok(Some(Dpu {
        representors,
        address: None,
    }))
}
