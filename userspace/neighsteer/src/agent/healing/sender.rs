//! Sends a healer's frames as packet-outs.

use std::{sync::Arc, time::Duration};

use neighsteer_openflow::{error::SwitchError, ids::Port, switch::Switch, watch::FrameWatch};
use neighsteer_ovn::healing::{SendResult, Via};
use tokio::{sync::mpsc, time::timeout};

use crate::agent::errors::format_error_chain;

/// OpenFlow controller ID for this connection. No flow uses it, so we never receive packet-ins.
const CONTROLLER_ID: u16 = 0x6e7f;
/// An idle connection is closed after this time, before ovs-vswitchd would send an echo request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// A batch of Ethernet frames, each with the way it is injected into the bridge.
pub(super) type PacketOuts = Vec<(Via, Vec<u8>)>;

/// Sends each batch and reports whether ovs-vswitchd processed it. Exits when `batches` is closed.
pub(super) async fn run(
    switch: Switch,
    bridge: Arc<str>,
    mut batches: mpsc::Receiver<PacketOuts>,
    results: mpsc::Sender<SendResult>,
) {
    let mut connection = None;
    let mut last_send_failed = false;
    loop {
        let batch = if let Ok(batch) = timeout(IDLE_TIMEOUT, batches.recv()).await {
            batch
        } else {
            connection = None;
            batches.recv().await
        };
        let Some(batch) = batch else {
            return;
        };
        match send(&switch, &bridge, connection.take(), batch).await {
            Ok(open) => connection = Some(open),
            // Only log the first failure in a row.
            Err(_) if last_send_failed => {}
            Err(error) => {
                tracing::warn!(%bridge, error = %format_error_chain(&error), "cannot send probes; retrying")
            }
        }
        last_send_failed = connection.is_none();
        let result = if last_send_failed {
            SendResult::Failed
        } else {
            SendResult::Sent
        };
        if results.send(result).await.is_err() {
            return;
        }
    }
}

async fn send(
    switch: &Switch,
    bridge: &str,
    connection: Option<FrameWatch>,
    batch: PacketOuts,
) -> Result<FrameWatch, SwitchError> {
    let mut connection = match connection {
        Some(connection) => connection,
        None => switch.watch_frames(bridge, CONTROLLER_ID).await?,
    };
    for (via, frame) in batch {
        match via {
            Via::Normal(port) => connection.output_normal(port, &frame)?,
            Via::Output(Port::Number(port)) => connection.output(port, &frame)?,
            Via::Output(Port::Local) => connection.output_local(&frame)?,
        }
    }
    connection.barrier()?;
    // Wait for the barrier reply, which confirms that the packet-outs were processed.
    while connection.next_or_barrier().await?.is_some() {}
    Ok(connection)
}
