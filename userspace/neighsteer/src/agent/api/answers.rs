//! Converts the mirror's mode and a bridge's audit into the types of `neighsteer-contract`, which
//! the plugin reads.

use std::fmt::Display;

use neighsteer_contract::{audit, lists::TruncatedList, status};
use neighsteer_diagnosis::audit::BridgeAudit;
use neighsteer_ovn::mirroring::mirror::ModeStatus;
use serde::Serialize;
use serde_json::Value;

pub(crate) fn mirror_mode<T: From<String>>(mode: &ModeStatus) -> status::MirrorMode<T> {
    status::MirrorMode {
        setting: variant_name(mode.setting).into(),
        in_use: variant_name(mode.in_use).into(),
        why: mode.why.clone().into(),
        packet_ins: mode.packet_ins,
    }
}

pub(crate) fn bridge_audit<F: Display>(
    bridge: &BridgeAudit,
    findings: Vec<F>,
    resolver_lease: Option<bool>,
    verdict: audit::Verdict<String>,
) -> audit::Audit<String, F> {
    let lookups = bridge.lookups.iter().map(|trace| audit::Lookups {
        frame: variant_name(trace.frame),
        lookups: trace.lookups.try_into().unwrap_or(u32::MAX),
        over_limit: trace.over_limit,
        routers: trace.routers.try_into().unwrap_or(u32::MAX),
        // Whether the source router received the frame.
        source: trace.source,
    });
    audit::Audit {
        bridge: bridge.bridge.to_string(),
        steered: bridge.steered,
        lookups: lookups.collect(),
        resolver_lease,
        verdict: Some(verdict),
        descriptions: Some(TruncatedList::untruncated(
            findings.iter().map(F::to_string),
        )),
        findings: TruncatedList::untruncated(findings),
    }
}

/// Returns the serialised name of an enum variant, or an empty string if it doesn't serialise to a
/// string.
fn variant_name(variant: impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(Value::String(name)) => name,
        _ => String::new(),
    }
}
