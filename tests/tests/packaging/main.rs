//! Tests the artefacts that ship with the binary: the Helm chart, alert rules, bundle format and
//! performance page. Also checks where the external tools used by the tests come from.

mod bundle;
mod manifests;
mod monitoring;
mod performance;
mod programs;
