//! Handles OVSDB events: tracks connection status and forwards row changes to the model, mirrors
//! and static bindings (`nodes.rows`).

use std::collections::BTreeSet;

use neighsteer_ovn::model::rows::monitored::{Database, Table};
use neighsteer_ovsdb::{
    pending::{Batch, Event},
    value::Uuid,
    wire::{condition::Clause, monitor::MonitorCondition},
};

use super::Driver;
use crate::agent::{dpu::representors, errors::format_error_chain, process::watchdog::Activity};

impl Driver {
    pub(super) fn on_database_event(&mut self, database: Database, event: Event) {
        let _activity = Activity::begin("applying a database update");
        let status = self.database_statuses.entry(database.name()).or_default();
        match event {
            Event::Synced(batch) => {
                if !status.connected {
                    tracing::info!(
                        database = database.name(),
                        changes = batch.changes.len(),
                        "reconnected to a database"
                    );
                }
                status.connected = true;
                status.synced = true;
                self.on_rows_changed(database, &batch);
                match (database, &mut self.mirrors, &mut self.nodes) {
                    (Database::Southbound, Some(mirrors), _) => mirrors.on_synced(),
                    (Database::Northbound, _, Some(nodes)) => nodes.rows.on_synced(),
                    _ => {}
                }
            }
            Event::Changes(batch) => self.on_rows_changed(database, &batch),
            Event::Disconnected { error } => {
                let message = format_error_chain(&*error);
                if status.connected {
                    let monitored = match database {
                        Database::OpenVSwitch => &self.databases.ovs,
                        Database::Northbound => &self.databases.northbound,
                        Database::Southbound => &self.databases.southbound,
                    };
                    let remote = monitored.client.last_remote().map(tracing::field::display);
                    tracing::warn!(database = database.name(), remote, error = %message, "lost the connection to a database; using its cached rows until it is back");
                    status.disconnects += 1;
                }
                *status.reconnects.entry(error.cause()).or_default() += 1;
                status.connected = false;
                status.last_error = Some(message);
                match (database, &mut self.mirrors, &mut self.nodes) {
                    (Database::Southbound, Some(mirrors), _) => mirrors.on_disconnected(),
                    (Database::Northbound, _, Some(nodes)) => nodes.rows.on_disconnected(),
                    _ => {}
                }
            }
        }
    }

    fn on_rows_changed(&mut self, database: Database, batch: &Batch) {
        self.routing.apply(&batch.changes);
        match (database, &mut self.mirrors, &mut self.nodes) {
            (Database::Southbound, Some(mirrors), _) => {
                mirrors.apply(&batch.changes, batch.conditions);
                self.report_deleted_rows(&batch.changes);
            }
            (Database::Northbound, _, Some(nodes)) => {
                nodes.rows.apply(&batch.changes, batch.conditions);
            }
            (Database::OpenVSwitch, ..) => self.databases.follow_ovn_remote(&batch.changes),
            _ => {}
        }
        let model_changed = self.model.apply(&batch.changes);
        if !model_changed {
            return;
        }
        if database == Database::Southbound {
            self.update_datapath_conditions();
        }
        let node_name_changed = self
            .nodes
            .as_mut()
            .is_some_and(|nodes| nodes.update_node_name(&self.model));
        let groups_changed = representors::rebuild(&mut self.model, self.dpu_host.as_mut());
        if groups_changed {
            self.on_groups_changed();
        } else if self.nodes.is_some() || self.mirrors.is_some() {
            // Router ports and northd's version affect the rows even if the groups are unchanged.
            self.reconcile();
        }
        if node_name_changed {
            self.on_nodes_changed();
        }
    }

    /// Updates the southbound monitor to include every datapath referenced by a known port binding.
    pub(super) fn update_datapath_conditions(&mut self) {
        let datapaths: BTreeSet<Uuid> = self
            .model
            .rows()
            .port_bindings
            .values()
            .map(|binding| binding.datapath)
            .collect();
        if datapaths != self.monitored_datapaths {
            let clauses = datapaths.iter().map(|uuid| Clause::equal("_uuid", *uuid));
            let condition = MonitorCondition::AnyOf(clauses.collect());
            let client = &self.databases.southbound.client;
            match client.set_condition(Table::DatapathBinding.name(), condition) {
                Ok(_) => self.monitored_datapaths = datapaths,
                Err(error) => tracing::error!(%error, "cannot monitor Datapath_Binding"),
            }
        }
    }
}
