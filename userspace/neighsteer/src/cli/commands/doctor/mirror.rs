//! Mirroring checks for `doctor`. These warn about untested OVN releases and report the mirror mode
//! that the agent would use.

use neighsteer_ovn::mirroring::mirror::Mode;

use super::report::Report;
use crate::{agent::model::Model, cli::commands::status::describe_mode};

pub(super) fn check_release(report: &mut Report, mode: &Mode) {
    if let Some(found) = mode.untested_version_warning() {
        let advice = "upgrade neighsteer, or try it on one node first";
        report.warn("OVN", found, advice);
    }
}

pub(super) fn check(report: &mut Report, mode: &Mode, model: &Model) {
    let has_packet_ins = true;
    let recipients = mode.setting.recipients(has_packet_ins);
    let found = describe_mode(&mode.status(recipients));
    for group in &model.topology().groups {
        report.ok(format!("mirror on {}", group.bridge), &found);
    }
}
