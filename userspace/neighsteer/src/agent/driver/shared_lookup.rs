//! Passes the groups and the mirrors' exceptions to the shared lookup, and its reports to the mirrors.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_ovn::shared_lookup::{self, Exceptions, State, Status};

use super::Driver;
use crate::{agent::monitor::switch::integration_bridge, mirror::MirrorTo, topology::BridgeGroup};

impl Driver {
    /// The setting that turns the lookup off, if there is one.
    fn lookup_is_off(&self) -> Option<&'static str> {
        match self.config.mirror_to {
            MirrorTo::All => Some("--mirror all is set"),
            MirrorTo::Asked => Some("--mirror asked is set"),
            MirrorTo::Auto if self.config.gates.shared_lookup() => None,
            MirrorTo::Auto => Some("--no-shared-lookup is set"),
        }
    }

    fn groups_with_followers(&self) -> impl Iterator<Item = &BridgeGroup> {
        let groups = self.model.topology().groups.iter();
        groups.filter(|group| self.duties.mirrors(&group.bridge) && !group.followers.is_empty())
    }

    pub(super) fn serve_lookup(&self) {
        let groups = self
            .groups_with_followers()
            .filter(|_| self.lookup_is_off().is_none());
        let groups = shared_lookup::groups(groups, self.model.rows());
        // A former agent's flows stay until the first comparison of the bridges.
        let is_starting = self.model.topology().groups.iter().any(|group| {
            self.duties.expects_steering(&group.bridge) && !self.duties.mirrors(&group.bridge)
        });
        if !(is_starting && groups.is_empty()) {
            self.lookup
                .serve(integration_bridge(self.model.rows()), groups);
            self.update_lookup_exceptions();
        }
    }

    pub(super) fn update_lookup_exceptions(&self) {
        self.lookup.set_exceptions(|bridge| {
            let mut exceptions = Exceptions::new();
            if let Some(mirror) = self.mirrors.as_ref().and_then(|all| all.of_bridge(bridge)) {
                exceptions.extend(mirror.kept_macs().map(|(ip, mac)| (ip, Some(mac))));
            }
            exceptions.extend(self.config.node_addresses.iter().map(|ip| (*ip, None)));
            exceptions
        });
    }

    pub(super) fn apply_lookup_report(&mut self) {
        let report = self.lookup.report.borrow();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.set_shared_lookup(&report.active, &report.used);
        }
    }

    pub(super) fn lookup_status(&self) -> BTreeMap<Arc<str>, Status> {
        let report = self.lookup.report.borrow();
        let status = |bridge| match self.lookup_is_off() {
            Some(reason) => Status {
                state: State::Off,
                reason: Some(reason.to_owned()),
            },
            None if report.active.contains(bridge) => Status {
                state: State::Active,
                reason: None,
            },
            None => report.others.clone(),
        };
        let bridges = self.groups_with_followers().map(|group| &group.bridge);
        bridges
            .map(|bridge| (Arc::clone(bridge), status(bridge)))
            .collect()
    }
}
