//! Collapses large groups of findings that share a cause into a single summary finding.

use std::net::IpAddr;

use neighsteer_contract::words::names;

use super::{Affected, Diagnosis, Figures, Finding, Scope, finding::MAX_LISTED};

/// Findings with the same cause are merged once there are more than this many.
const MERGE_THRESHOLD: usize = 8;

/// Merges each group of more than `MERGE_THRESHOLD` findings that share a cause. Next hop findings
/// are kept separate and listed first, with `Figures::is_next_hop` set.
pub(super) fn merge_by_cause(
    mut findings: Vec<Finding>,
    is_next_hop: impl Fn(IpAddr) -> bool,
) -> Vec<Finding> {
    findings.sort_by_key(Finding::cause);
    // A next hop affects all pods that send through it, so its findings are never merged.
    let (mut next_hop_findings, others): (Vec<_>, Vec<_>) =
        findings.into_iter().partition(|finding| {
            finding
                .diagnosis
                .subject
                .address()
                .is_some_and(&is_next_hop)
        });
    for figures in next_hop_findings
        .iter_mut()
        .filter_map(|finding| finding.figures.as_mut())
    {
        figures.is_next_hop = true;
    }
    let by_cause = others.chunk_by(|one, other| one.cause() == other.cause());
    let mut merged = next_hop_findings;
    merged.extend(by_cause.flat_map(merge_group));
    merged
}

/// Merges findings that share a cause if there are more than [`MERGE_THRESHOLD`]. Otherwise,
/// spoofed addresses or a dead switch would flood the log.
fn merge_group(findings: &[Finding]) -> Vec<Finding> {
    let first = match findings.first() {
        Some(first) if findings.len() > MERGE_THRESHOLD => first,
        _ => return findings.to_vec(),
    };

    let count = findings.len();
    let subjects = names(findings.iter().map(|finding| &finding.diagnosis.subject));
    let diagnosis = Diagnosis {
        subject: Scope::Many.into(),
        what: format!(
            "{count} cases at the same time: {subjects}. The first: {}",
            first.diagnosis.what
        ),
        ..first.diagnosis.clone()
    };
    let listed_subjects = || {
        findings
            .iter()
            .take(MAX_LISTED)
            .map(|finding| &finding.diagnosis.subject)
    };
    let mut figures = findings
        .iter()
        .filter_map(|finding| finding.figures.as_ref());
    let merged = diagnosis.with_figures(Figures {
        addresses: listed_subjects().filter_map(Affected::address).collect(),
        macs: listed_subjects().filter_map(Affected::mac).collect(),
        is_past: figures.all(|figures| figures.is_past),
        ..Figures::new(count, "subjects")
    });
    vec![merged]
}
