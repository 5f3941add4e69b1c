//! Simulates a host flooding the mirror with thousands of forged addresses. Measures memory growth
//! and how much the flood delays legitimate neighbours.
//!
//! The mirror copies the `MAC_Binding` rows of one router (the source) to the others (followers).

use anyhow::Context as _;
use neighsteer::agent::clock::Clock;
use neighsteer_ovn::mirroring::mirror::{MirrorTo, Settings, Status, TABLE as MAC_BINDING};
use neighsteer_ovsdb::{cache::Change, value::Uuid, wire::operation::Operation};

use crate::{
    database::DatabaseServer,
    lab::memory_bytes,
    mirroring::{LoopEvent, Mirroring, SOURCE, group},
    southbound::{self, NEIGHBOUR_MAC, now},
};

/// Age threshold in seconds, high enough that no row expires during the test.
const AGE_THRESHOLD: &str = "3600";
/// Number of source rows inserted per transaction.
const BATCH_SIZE: usize = 1_000;

/// The results of a flood.
#[derive(Debug)]
pub struct FloodReport {
    /// Final row count across all routers.
    pub rows: usize,
    /// Number of neighbours that were not mirrored.
    pub left_out: usize,
    /// Resident memory growth in bytes, as `[with all writes queued, at the end]`.
    pub growth: [u64; 2],
    /// Maximum number of forged rows written while a legitimate neighbour was waiting to be
    /// mirrored.
    pub max_forged_rows_ahead: usize,
}

struct FloodedMirror {
    event_loop: Mirroring,
    /// The source router's datapath.
    datapath: Uuid,
    followers: usize,
}

impl FloodedMirror {
    fn status(&self) -> anyhow::Result<Status> {
        self.event_loop.status().context("nothing is mirrored")
    }

    fn source_row_insert(&self, ip: &str, mac: &str) -> Operation {
        Operation::insert(MAC_BINDING)
            .set("logical_port", SOURCE)
            .set("datapath", self.datapath)
            .set("ip", ip)
            .set("mac", mac)
            .set("timestamp", now())
            .into()
    }

    /// Waits until every follower has a row for `ip`. Returns the number of other rows written
    /// after the mirror first saw that address.
    async fn wait_for_copies(&mut self, ip: &str) -> anyhow::Result<usize> {
        let is_legitimate = |change: &Change| {
            let row = change.new.as_ref();
            row.and_then(|row| row.string("ip").ok()).as_deref() == Some(ip)
        };
        let mut has_seen_source_row = false;
        let mut legitimate_rows = 0;
        let mut other_rows = 0;
        while legitimate_rows < self.followers {
            match self.event_loop.handle_next_event().await? {
                LoopEvent::Changes(batch) if batch.changes.iter().any(is_legitimate) => {
                    has_seen_source_row = true;
                }
                LoopEvent::Written(operations, result) => {
                    result?;
                    let legitimate_in_batch = operations
                        .iter()
                        .filter(|operation| operation.ip.to_string() == ip)
                        .count();
                    legitimate_rows += legitimate_in_batch;
                    if has_seen_source_row {
                        other_rows += operations.len() - legitimate_in_batch;
                    }
                }
                _ => {}
            }
        }
        anyhow::ensure!(has_seen_source_row, "the mirror never saw {ip}");
        Ok(other_rows)
    }
}

/// Returns a distinct address in 10.0.0.0/8 for each `number`, using 250 values per octet.
fn forged_ip(number: usize) -> String {
    let high = number / (250 * 250);
    let middle = number / 250 % 250;
    let low = number % 250;
    format!("10.{high}.{middle}.{low}")
}

/// Inserts source rows for `forged_count` neighbours sharing one MAC, then for
/// `legitimate_count` real neighbours one at a time. Returns once the mirror has finished writing.
///
/// # Errors
/// If the server or the mirror fails.
pub async fn flood(
    followers: usize,
    forged_count: usize,
    legitimate_count: u8,
    settings: Settings,
    mode: MirrorTo,
) -> anyhow::Result<FloodReport> {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND)?;
    let writer = southbound::writer(server.remote()).await?;
    let datapaths = southbound::datapaths(&writer, followers + 1).await?;
    let group = group(&datapaths, AGE_THRESHOLD)?;
    let remotes = vec![server.remote()];
    let clock = Clock::start();
    let keep_default_options = |options| options;
    let no_lock = None;
    let mut event_loop = Mirroring::start(
        no_lock,
        remotes,
        &group,
        clock,
        settings,
        keep_default_options,
    )
    .await?;
    // With `--mirror all`, the followers' ARP requests do not reach the agent in this test, so a
    // follower has to wait for its copy of the row.
    let has_packet_ins = mode != MirrorTo::All;
    event_loop.set_mode(mode, has_packet_ins);
    // Pods use only the legitimate neighbours, which are in the documentation range 192.0.2.0/24.
    event_loop.is_used = |ip| matches!(ip, std::net::IpAddr::V4(ip) if ip.is_documentation());
    let mut mirror = FloodedMirror {
        event_loop,
        datapath: *datapaths
            .first()
            .context("the source router has no datapath")?,
        followers,
    };

    let memory_before = memory_bytes(std::process::id(), "RssAnon")?;
    let forged_ips: Vec<String> = (0..forged_count).map(forged_ip).collect();
    for ips in forged_ips.chunks(BATCH_SIZE) {
        let inserts: Vec<Operation> = ips
            .iter()
            .map(|ip| mirror.source_row_insert(ip, NEIGHBOUR_MAC))
            .collect();
        writer.transact(&inserts).await?;
    }
    // There is no status until the server has acknowledged the new monitor condition.
    let has_all_bindings = |status: Status| status.bindings >= forged_count;
    while !mirror.event_loop.status().is_some_and(has_all_bindings) {
        mirror.event_loop.handle_next_event().await?;
    }
    let memory_queued = memory_bytes(std::process::id(), "RssAnon")?;

    let mut max_forged_rows_ahead = 0;
    for number in 0..legitimate_count {
        let ip = format!("192.0.2.{number}");
        let insert = mirror.source_row_insert(&ip, &format!("02:00:00:00:01:{number:02x}"));
        writer.transact(&[insert]).await?;
        max_forged_rows_ahead = max_forged_rows_ahead.max(mirror.wait_for_copies(&ip).await?);
    }

    let is_done = |status: &Status| {
        let mirrored = match mode {
            MirrorTo::All => status.bindings - status.left_out,
            _ => legitimate_count.into(),
        };
        // Expect one source row per neighbour, and one copy per mirrored neighbour and follower.
        status.in_flight == 0 && status.rows == status.bindings + mirrored * followers
    };
    // Check `is_idle` first, because computing the status scans every neighbour.
    while !mirror.event_loop.is_idle() || !is_done(&mirror.status()?) {
        mirror.event_loop.handle_next_event().await?;
    }
    let status = mirror.status()?;
    let memory_at_end = memory_bytes(std::process::id(), "RssAnon")?;
    Ok(FloodReport {
        rows: status.rows,
        left_out: status.left_out,
        growth: [memory_queued, memory_at_end].map(|bytes| bytes.saturating_sub(memory_before)),
        max_forged_rows_ahead,
    })
}
