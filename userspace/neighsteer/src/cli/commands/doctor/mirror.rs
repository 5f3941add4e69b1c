//! `doctor`'s checks of mirroring: whether this OVN release is tested, and which mirror mode the agent would use.

use std::sync::Arc;

use super::report::Report;
use crate::{
    agent::{AgentConfig, chain, clock::Clock, model::Model},
    cli::{
        client::live,
        commands::{agent::dry_run, status::describe_mode},
    },
    mirror::{GroupMembers, Mode},
};

pub(super) fn check_release(report: &mut Report, mode: &Mode) {
    if let Some(found) = mode.untested() {
        let advice = "upgrade neighsteer, or try it on one node first";
        report.warn("OVN", found, advice);
    }
}

pub(super) async fn check(report: &mut Report, config: &AgentConfig, model: &Model) {
    for group in &model.topology().groups {
        let check = format!("mirror on {}", group.bridge);
        let members = GroupMembers::of(group, Arc::new(config.node_addresses.clone()));
        let rows = match live::binding_rows(&config.connection, model, [&members]).await {
            Ok(rows) => rows,
            Err(error) => {
                return report.warn(check, chain(&*error), "check the southbound database");
            }
        };
        let (mode, now) = (dry_run::mode(config, model), Clock::start().now());
        let (_, status) = dry_run::mirrored(members, Some(mode), rows, config.mirror, now);
        let Some(mode) = &status.mode else { continue };
        report.ok(check, describe_mode(mode, &status));
    }
}
