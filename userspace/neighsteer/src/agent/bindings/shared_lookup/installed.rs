//! Inspects and removes the shared lookup's flows and meters on the integration bridge. Used by
//! both the agent and the CLI.
//!
//! The shared lookup lets a follower that has no `MAC_Binding` row use the source router's binding.
//! Exception flows override the MAC for individual addresses.

use std::collections::{BTreeSet, HashSet};

use neighsteer_openflow::{
    error::SwitchError,
    flow::{Flow, InstalledFlow},
    pipeline::Pipeline,
    pipeline_flow::{Field, Fields, PipelineFlow},
    switch::Switch,
    unixctl::UnixCtlError,
};
use neighsteer_ovn::{
    base::time::Millis,
    mirroring::shared_lookup::{
        COOKIE, Groups, LEASE_TABLE, Lookup, LookupError, METER_RATE, binding_table, is_exception,
        is_meter, meters, port_table,
    },
    steering::plan::LEASE_COOKIE,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Switch(#[from] SwitchError),
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("cannot trace the lookup")]
    Trace(#[from] UnixCtlError),
}

/// Discovers OVN's table numbers by examining a source router's flows.
pub(super) async fn discover(pipeline: &mut Pipeline, groups: &Groups) -> Result<Lookup, Error> {
    for group in groups.values() {
        // The flows of the source's port reveal its datapath, whose flows in turn reveal the MAC
        // binding table.
        let flows = pipeline.dump(Some(group.source), &Fields::new()).await?;
        if let Some((port_table_id, source)) = port_table(&flows) {
            let flows = pipeline
                .dump(None, &[(Field::Metadata, source.datapath)].into())
                .await?;
            let binding_table_id = binding_table(&flows).ok_or(LookupError::NoBindingTable)?;
            return Ok(Lookup::new(port_table_id, binding_table_id));
        }
    }
    Err(LookupError::NoRouterFlows.into())
}

/// The flows and meters that make up the shared lookup on one bridge.
#[derive(Debug, Default)]
pub(crate) struct FlowsAndMeters {
    pub(crate) flows: Vec<Flow>,
    pub(crate) meters: BTreeSet<u32>,
}

impl FlowsAndMeters {
    /// Computes what an agent would install for `groups`, without changing anything.
    pub(crate) async fn planned(
        switch: &Switch,
        bridge: &str,
        groups: &Groups,
    ) -> Result<Self, Error> {
        let mut pipeline = Pipeline::connect(switch, bridge).await?;
        let mut lookup = discover(&mut pipeline, groups).await?;
        // The flows that one monitor returns may show that a further monitor is needed.
        while let Some((table, fields)) = lookup.next_monitor() {
            pipeline.monitor(table, &fields).await?;
            for event in pipeline.take_events() {
                lookup.apply(event, Millis::default())?;
            }
            lookup.set_groups(groups);
        }
        let flows = lookup.flows(groups)?;
        Ok(Self {
            meters: meters(&flows),
            flows: flows.iter().filter_map(PipelineFlow::to_flow).collect(),
        })
    }

    /// Reads what is currently installed on the bridge.
    pub(crate) async fn installed(switch: &Switch, bridge: &str) -> Result<Self, SwitchError> {
        let flows = dump(switch, bridge).await?.into_iter();
        Ok(Self {
            flows: flows.map(|installed| installed.flow).collect(),
            meters: installed_meters(switch, bridge).await?,
        })
    }

    /// Copies installed exception flows into the plan. They can't be recomputed, because only a
    /// running agent has the list of MACs that they substitute for the source's.
    pub(crate) fn copy_mac_overrides_from(&mut self, installed: &Self) {
        for flow in &installed.flows {
            if is_exception(flow.table, flow.priority) && !self.flows.contains(flow) {
                self.flows.push(flow.clone());
            }
        }
    }

    /// Returns the flows and meters that are not in `other`.
    pub(crate) fn without(&self, other: &Self) -> Self {
        let other_flows: HashSet<&Flow> = other.flows.iter().collect();
        let flows = self.flows.iter().filter(|flow| !other_flows.contains(flow));
        Self {
            flows: flows.cloned().collect(),
            meters: &self.meters - &other.meters,
        }
    }

    /// Deletes these flows and meters from the bridge.
    pub(crate) async fn delete(&self, switch: &Switch, bridge: &str) -> Result<(), SwitchError> {
        for cookie in [COOKIE, LEASE_COOKIE] {
            if self.flows.iter().any(|flow| flow.cookie == cookie) {
                switch.delete_by_cookie(bridge, cookie).await?;
            }
        }
        let meters: Vec<u32> = self.meters.iter().copied().collect();
        switch.delete_meters(bridge, &meters).await
    }
}

/// Dumps the lookup's flows and lease, including counters.
pub(crate) async fn dump(switch: &Switch, bridge: &str) -> Result<Vec<InstalledFlow>, SwitchError> {
    let mut flows = switch.dump_flows(bridge, Some(COOKIE)).await?;
    let leases = switch.dump_flows(bridge, Some(LEASE_COOKIE)).await?;
    // Filter by table, since the steering lease on an external bridge uses the same cookie.
    flows.extend(
        leases
            .into_iter()
            .filter(|lease| lease.flow.table == LEASE_TABLE),
    );
    Ok(flows)
}

/// Returns the installed meters whose ID and rate match those used by the lookup.
pub(super) async fn installed_meters(
    switch: &Switch,
    bridge: &str,
) -> Result<BTreeSet<u32>, SwitchError> {
    let ours = switch
        .meter_rates(bridge)
        .await?
        .into_iter()
        .filter(|(meter, rate)| is_meter(*meter) && *rate == METER_RATE);
    Ok(ours.map(|(meter, _)| meter).collect())
}
