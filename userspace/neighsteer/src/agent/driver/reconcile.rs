//! Hands the desired state to the mirrors, the static rows and the bridges.

use std::{collections::BTreeSet, sync::Arc};

use super::{Driver, Sources, nodes};
use crate::{
    agent::{
        config::AgentConfig,
        model::{Desired, Model},
    },
    mirror::Mode,
    statics::northd_version,
    topology::BridgeGroup,
};

/// Reasons that are logged when a group goes; `status` has them all.
const REASONS: usize = 5;

impl Driver {
    pub(super) fn groups_changed(&mut self) {
        let topology = self.model.topology();
        let groups = topology.groups.iter().map(|group| {
            let source = Arc::clone(&group.source.name);
            (Arc::clone(&group.bridge), (source, group.followers.len()))
        });
        let groups: Sources = groups.collect();
        for (bridge, (source, followers)) in &groups {
            match self.sources.get(bridge) {
                Some((former, _)) if former != source => {
                    tracing::warn!(%bridge, %former, %source, followers, "group has another source");
                }
                Some((_, former)) if former == followers => {}
                _ => tracing::info!(%bridge, %source, followers, "group"),
            }
        }
        for (bridge, (former, _)) in &self.sources {
            if !groups.contains_key(bridge) {
                let skipped = topology.skipped.iter().take(REASONS);
                let skipped = skipped.map(ToString::to_string).collect::<Vec<_>>();
                tracing::warn!(%bridge, source = %former, skipped = skipped.join("; "), "group is gone: the bridge is not steered");
            }
        }
        self.sources = groups;
        for skipped in &topology.skipped {
            tracing::debug!(object = %skipped.object, reason = %skipped.reason, "takes no part");
        }
        self.attachments.want(topology);
        self.attachments.check();
        if let Err(error) = self.state.set_sources(self.model.incumbents.clone()) {
            tracing::warn!(%error, "sources not kept for the next start");
        }
        self.carry_out();
    }

    /// Hands the desired state to mirrors, static rows and bridges.
    pub(super) fn carry_out(&mut self) {
        self.silenced = self.silenced();
        let paused = self.state.paused();
        let steering = self.config.gates.steering() && !paused;
        if let Some(nodes) = &mut self.nodes {
            let active = |bridge: &str| !self.silenced.contains(bridge);
            nodes.plan(&self.model, steering, active);
        }
        self.check_node_macs();
        let bridges = self.mirrored().map(|group| Arc::clone(&group.bridge));
        let bridges = bridges.collect();
        self.questions.listen(&bridges);
        let followers = self.mirrored().flat_map(|group| &group.followers);
        let followers = followers.map(|router| Arc::clone(&router.name)).collect();
        self.scans.scanners.retain(&followers);
        let members = self.mirrored().map(|group| {
            let members = nodes::members(group, &self.config, self.nodes.as_ref());
            (Arc::clone(&group.bridge), members)
        });
        let members = members.collect();
        let modes = self.mirrored().map(|group| {
            let mode = Mode {
                setting: self.config.mirror_to,
                ovn_version: northd_version(self.model.rows()).cloned(),
                has_packet_ins: self.questions.are_heard(&group.bridge),
                drops_requests: self.neighbours.drops_requests,
            };
            (Arc::clone(&group.bridge), mode)
        });
        let modes = modes.collect();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.set_modes(modes);
            mirrors.regroup(members);
        }
        let wanted = desired_of(&self.model, &self.config, paused);
        if **self.desired.borrow() != wanted {
            self.desired.send_replace(Arc::new(wanted));
        }
    }

    /// The groups whose source's bindings the followers get.
    fn mirrored(&self) -> impl Iterator<Item = &BridgeGroup> {
        let is_on = self.mirrors.is_some() && !self.state.paused();
        let groups = self.model.topology().groups.iter();
        groups.filter(move |group| is_on && !self.silenced.contains(&group.bridge))
    }

    /// The bridges that another program steers, and those at which steering has not looked yet.
    pub(super) fn silenced(&self) -> BTreeSet<Arc<str>> {
        let statuses = self.steering.borrow();
        let is_silenced = |bridge: &&Arc<str>| {
            let status = statuses.get(*bridge);
            status.is_none_or(|it| it.standing_down || it.checks == 0)
        };
        let bridges = self.model.bridges_with_routers().into_iter();
        bridges.filter(is_silenced).cloned().collect()
    }
}

pub(super) fn desired_of(model: &Model, config: &AgentConfig, paused: bool) -> Desired {
    if paused {
        model.unsteered()
    } else {
        model.desired(config.gates, config.install)
    }
}
