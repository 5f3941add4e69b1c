//! Probes a neighbour for `why`. Replies can overwrite bindings on the routers and the host, so
//! this also leaves them with the MAC that healing would choose.
//!
//! "The wire" is the external network, as opposed to the bindings stored in OVN.

use std::{
    io,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::read::now_ns;
use neighsteer_diagnosis::{
    audit::Fields,
    evidence::BindingTable,
    node_checks::DaemonState,
    why::{Check, OnWire, Part, RouterMacs, RowChange, restored_note, unicast_only},
};
use neighsteer_openflow::ids::Port;
use neighsteer_ovn::model::gateway::FrameKind;
use tokio::time::sleep;

use super::{
    examiner::{Examiner, POLL_INTERVAL},
    probe::{self, Claim, Prober},
    running,
};
use crate::{
    agent::messages::Probe,
    cli::client::{live, node_checks::controller_state, source::Source},
};

/// Maximum number of distinct MACs from the routers' bindings to probe.
const MAX_MACS: usize = 3;
/// Delay between attempts to restore rows. OVN's meter may drop the reply for some routers, and
/// takes a second to refill.
const RESTORE_PAUSE: Duration = Duration::from_secs(1);
/// How long to keep trying to restore rows while ovn-controller is busy or the meter is dropping
/// replies.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(20);
// A read is clean if no row has moved to another replier. The rows count as restored after this
// many consecutive clean reads, depending on ovn-controller's state.
const READS_WITH_UNKNOWN_CONTROLLER_STATE: usize = 8;
const READS_WITH_SLOW_OR_STOPPED_CONTROLLER: usize = 2;
const READS_WITH_PROMPT_CONTROLLER: usize = 1;
/// Maximum number of reads while waiting for the rows to stabilise.
const MAX_READS: usize = 6;

/// The outcome of a probe, or the reason it was skipped.
pub(super) struct ProbeResult {
    pub(super) wire: OnWire,
    /// The raw reply, if it arrived on the uplink.
    pub(super) reply: Option<Vec<u8>>,
    neighbour: IpAddr,
    /// The rows before the probe.
    pub(super) rows_before: RouterMacs,
    /// Whether routers may have, or may still learn, the MAC of a second host.
    restore_failed: bool,
    /// A note if the probe has changed the host's neighbour entry.
    host_change: Option<Check>,
    /// The MACs that routers may have learnt from the probe.
    macs: Vec<Mac>,
    confirmed: Option<ConfirmedMac>,
}

/// The MAC that routers should keep, confirmed by a unicast request.
#[derive(Clone, Copy)]
struct ConfirmedMac {
    mac: Mac,
    /// `true` if another MAC answered the broadcasts, `false` if they went unanswered.
    has_other_replier: bool,
}

impl ProbeResult {
    fn without_probe(neighbour: IpAddr, wire: OnWire) -> Self {
        Self {
            wire,
            reply: None,
            neighbour,
            rows_before: RouterMacs::default(),
            restore_failed: false,
            host_change: None,
            macs: Vec::new(),
            confirmed: None,
        }
    }

    /// Updates a neighbour's checks with the outcome of the unicast requests to the routers' MAC.
    pub(super) fn amend_checks(&self, mut checks: Vec<Check>) -> Vec<Check> {
        if let Some(note) = &self.host_change {
            checks.push(note.clone());
        }
        let Some(confirmed) = self.confirmed else {
            return checks;
        };
        if self.restore_failed {
            checks.push(Part::Probe.unknown(
                format!(
                    "OVN has not caught up with the probe, so routers may end up with a \
                     MAC other than {}",
                    confirmed.mac
                ),
                "check that ovn-controller is running, then check the routers' MACs with \
                 `neighsteer neighbors`",
            ));
        } else if confirmed.has_other_replier {
            checks.push(restored_note(self.neighbour, confirmed.mac));
        } else {
            // The neighbour only answers unicast requests. That finding replaces the path checks.
            checks.retain(|check| check.part == Part::Probe);
            checks.insert(0, unicast_only(self.neighbour, confirmed.mac));
        }
        checks
    }
}

impl Examiner<'_> {
    /// Probes the neighbour with ARP or NS, unless running with `--passive` or from a bundle.
    /// `bound_mac` is the router's current binding.
    pub(super) async fn probe_if_allowed(
        &self,
        neighbour: IpAddr,
        bound_mac: Option<Mac>,
    ) -> anyhow::Result<ProbeResult> {
        let group = self.group;
        let bridge = &self.group.bridge;
        let not_probed = async |reason: String, advice| {
            let mac = running::last_seen_mac(self.data_source, group, neighbour, bound_mac).await;
            let wire = OnWire::NotProbed {
                reason,
                advice,
                mac,
            };
            Ok(ProbeResult::without_probe(neighbour, wire))
        };
        let has_other_ports = !group.secondary.is_empty() || !group.other_ports.is_empty();
        let is_uplink_down = probe::is_uplink_down(group, &self.data_source.without_carrier()?);
        let is_passive = self.query.passive || self.data_source.bundle().is_some();
        let can_probe_other_ports = has_other_ports && !is_passive;
        if is_uplink_down && !can_probe_other_ports {
            return Ok(ProbeResult::without_probe(neighbour, OnWire::LinkDown));
        }
        let Source::Live { connection, .. } = self.data_source else {
            let reason = "this is a bundle".to_owned();
            return not_probed(reason, "run this command on the node").await;
        };
        if self.query.passive {
            let advice = if self.query.is_http_request {
                "a probe needs permission to create pods/exec in the agent's namespace: have a \
                 user with that permission run `kubectl neighsteer why` without --passive"
            } else {
                "run this command without --passive"
            };
            return not_probed("--passive was specified".to_owned(), advice).await;
        }

        let access_vlan = live::access_vlan(connection, self.model, bridge).await?;
        let Some(mut prober) = Prober::new(group, self.gateway, neighbour, access_vlan) else {
            let reason = format!("the node has no address of this family on {bridge}");
            return not_probed(reason, "check the node's addresses").await;
        };

        let rows_before = self.router_macs(neighbour).await?;
        let (record, announced) = running::record(self.data_source, group, neighbour).await;
        let host = prober.host_entry.original;
        prober.kept = rows_before.macs_to_ask(bound_mac, announced, host, &record.serving);
        let probe_report = Probe {
            bridge: Arc::clone(bridge),
            address: neighbour,
            began_ns: now_ns(),
        };
        // A signal must not end the command before the rows are restored.
        let _shutdown_guard = self.shutdown_lock.lock().await;
        let mut result = match self.probe(&prober, neighbour, bound_mac, rows_before) {
            Ok(result) => result,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                let reason = "this process lacks the capability NET_RAW".to_owned();
                let advice = "run this command as root on the node, or give the container NET_RAW";
                return not_probed(reason, advice).await;
            }
            Err(error) => {
                let advice = "run this command in the node's network namespace, with the bridge's \
                     interface up";
                return not_probed(format!("sending on {bridge} failed: {error}"), advice).await;
            }
        };
        // If there was no reply, check whether the request could leave the node at all.
        if result.wire == OnWire::Probed(Vec::new()) {
            if is_uplink_down {
                return Ok(ProbeResult::without_probe(neighbour, OnWire::LinkDown));
            }
            let request = (Port::Local, Fields::from_frame(&prober.request()?));
            let trace = self.tracer().await?.trace(&request).await?;
            if !trace.external_ports(group).contains(group.uplink_name()) {
                let reason = format!(
                    "the flows of {bridge} do not forward the host's request to the uplink"
                );
                return not_probed(reason, "find the flow with `neighsteer trace`").await;
            }
        }

        running::report_probe(self.data_source, probe_report).await;
        let is_restored = self.restore_rows(&prober, &result).await?;
        result.restore_failed = !is_restored;
        result.host_change = prober.host_entry.change_note(&result.macs);
        Ok(result)
    }

    /// Broadcasts requests. Unless the only reply is from the best MAC to keep, follows up
    /// with a unicast request to each MAC to keep until one replies.
    fn probe(
        &self,
        prober: &Prober<'_>,
        neighbour: IpAddr,
        bound_mac: Option<Mac>,
        rows_before: RouterMacs,
    ) -> io::Result<ProbeResult> {
        // Look for the kept MAC even if this router has no row, since the extra requests reveal
        // load sharing.
        let kept_mac = prober.kept.first().copied();
        let replies = prober.broadcast(bound_mac.or(kept_mac), kept_mac)?;
        let mut claims = replies.claims;
        let mut macs = replies.macs;
        let mut confirmed = None;
        for &mac in prober.kept.iter().take(MAX_MACS) {
            let has_other_replier = macs.iter().any(|other| *other != mac);
            // The broadcasts were answered, and no other MAC can have displaced this one.
            if !has_other_replier && !claims.is_empty() {
                break;
            }
            if let Some(reply) = prober.unicast(mac)? {
                if !macs.contains(&mac) {
                    macs.push(mac);
                    claims.push(reply);
                }
                // Move this MAC's claims to the front (`false` sorts first).
                claims.sort_by_key(|claim| claim.received.mac != mac);
                confirmed = Some(ConfirmedMac {
                    mac,
                    has_other_replier,
                });
                break;
            }
        }

        let is_reply = |claim: &&Claim| {
            claim.received.form == FrameKind::Reply && self.gateway.is_resolved_by(&claim.received)
        };
        Ok(ProbeResult {
            wire: OnWire::Probed(claims.iter().map(|claim| claim.received).collect()),
            reply: claims
                .iter()
                .find(is_reply)
                .and_then(|claim| claim.frame.clone()),
            neighbour,
            rows_before,
            restore_failed: false,
            host_change: None,
            macs,
            confirmed,
        })
    }

    /// Resends the unicast request to the confirmed MAC for as long as any row points at another
    /// replier. Returns `true` once the rows are confirmed to be restored.
    async fn restore_rows(
        &self,
        prober: &Prober<'_>,
        result: &ProbeResult,
    ) -> anyhow::Result<bool> {
        let Some(ConfirmedMac { mac, .. }) = result
            .confirmed
            .filter(|confirmed| confirmed.has_other_replier)
        else {
            return Ok(true);
        };
        prober.host_entry.restore(&prober.kept, &result.macs);
        let deadline = Instant::now() + RESTORE_TIMEOUT;
        let mut clean_reads = 0;
        while Instant::now() < deadline {
            let start = Instant::now();
            // A busy ovn-controller may not have written the second host's MAC yet. Querying it
            // detects this, because it replies from the same loop that writes rows.
            let state_before = self.query_controller().await;
            sleep(RESTORE_PAUSE).await;
            let state_after = self.query_controller().await;
            let rows = self.router_macs(result.neighbour).await?;
            let changes = rows.changes_since(&result.rows_before, &result.macs);
            if changes.iter().any(|change| change.new != mac) {
                clean_reads = 0;
                prober.unicast(mac)?;
                prober.host_entry.restore(&prober.kept, &result.macs);
                continue;
            }
            // The less we know about ovn-controller, the more clean reads we require.
            let max_query_time = RESTORE_PAUSE / 2;
            let replied_promptly = start.elapsed() < RESTORE_PAUSE + max_query_time;
            let was_working =
                state_before == DaemonState::Works && state_after == DaemonState::Works;
            let required_reads = if was_working && replied_promptly {
                READS_WITH_PROMPT_CONTROLLER
            } else if was_working || state_after == DaemonState::Gone {
                READS_WITH_SLOW_OR_STOPPED_CONTROLLER
            } else if state_after == DaemonState::Unknown {
                READS_WITH_UNKNOWN_CONTROLLER_STATE
            } else {
                clean_reads = 0;
                continue;
            };
            clean_reads += 1;
            if clean_reads >= required_reads {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn query_controller(&self) -> DaemonState {
        match self.data_source {
            Source::Live { connection, .. } => controller_state(connection).await,
            Source::Recorded { .. } => DaemonState::Unknown,
        }
    }

    /// Waits for two consecutive reads to agree, then returns the rows that the probe created or
    /// changed on any router.
    pub(super) async fn changed_rows(
        &self,
        result: &ProbeResult,
    ) -> anyhow::Result<Vec<RowChange>> {
        if result.macs.is_empty() {
            return Ok(Vec::new());
        }
        let mut rows = result.rows_before.clone();
        for _ in 0..MAX_READS {
            let next = self.router_macs(result.neighbour).await?;
            if next == rows {
                break;
            }
            rows = next;
            sleep(POLL_INTERVAL).await;
        }
        Ok(rows.changes_since(&result.rows_before, &result.macs))
    }

    async fn router_macs(&self, neighbour: IpAddr) -> anyhow::Result<RouterMacs> {
        let Source::Live { connection, .. } = self.data_source else {
            return Ok(RouterMacs::default());
        };
        let rows = live::binding_rows_for(connection, self.model, neighbour).await?;
        let table = BindingTable::from_rows(rows);
        let macs = self
            .group
            .routers()
            .filter_map(|router| Some((Arc::clone(&router.name), table.mac(router, neighbour)?)));
        Ok(RouterMacs(macs.collect()))
    }
}
