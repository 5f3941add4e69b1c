//! Helpers for testing control plane rate limits. Installs the policy that OVN-Kubernetes applies
//! to its routers, and simulates a tenant that exhausts it by scanning addresses.

use std::{
    net::{Ipv4Addr, UdpSocket},
    sync::mpsc::{Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::lab::{Daemon, Lab, Network};

/// The rate-limited protocols. Each has its own meter.
const PROTOCOLS: [&str; 2] = ["arp", "arp-resolve"];
/// The size of the scanned range, 172.18.64.0/18.
const SCAN_ADDRESSES: u32 = 1 << 14;
const DISCARD_PORT: u16 = 9;

/// Waits for the meters' token buckets to refill. Open vSwitch doesn't expose the fill level, but
/// each bucket holds one second's worth of packets.
pub fn wait_for_meter_refill() {
    thread::sleep(Duration::from_secs(1));
}

/// Applies the policy to all routers, with a limit of `rate` packets per second.
///
/// # Errors
/// If OVN does not apply the policy.
pub fn set_rate_limit(lab: &Lab, rate: u32) -> anyhow::Result<()> {
    // Map each protocol to the meter of the same name.
    let meters = PROTOCOLS.map(|name| json!([name, name]));
    let mut operations = vec![
        insert(
            "Meter_Band",
            "band",
            &json!({"action": "drop", "rate": rate}),
        ),
        insert(
            "Copp",
            "policy",
            &json!({"name": "default", "meters": ["map", meters]}),
        ),
        json!({"op": "update", "table": "Logical_Router", "where": [],
            "row": {"copp": ["named-uuid", "policy"]}}),
    ];
    operations.extend(PROTOCOLS.map(|name| {
        let bands = ["named-uuid", "band"];
        let row = json!({"name": name, "unit": "pktps", "fair": true, "bands": bands});
        json!({"op": "insert", "table": "Meter", "row": row})
    }));
    transact_and_sync(lab, operations)
}

/// Scans unused addresses on the external network from the first UDN's pod, at 10,000 packets per
/// second.
///
/// # Errors
/// If the pod cannot send.
pub fn scan(lab: &Lab, stop: &Receiver<()>) -> anyhow::Result<()> {
    scan_at_rate(lab, 10_000, stop)
}

/// Like [`scan`], but at `rate` packets per second.
///
/// # Errors
/// If the pod cannot send.
pub fn scan_at_rate(lab: &Lab, rate: u32, stop: &Receiver<()>) -> anyhow::Result<()> {
    let bind = || UdpSocket::bind("0.0.0.0:0");
    let socket = lab.pod_netns(Network(1)).enter(bind)??;
    let start = Instant::now();
    for sent in 0_u32.. {
        // Every ten packets, pause until the next one is due.
        if sent % 10 == 0 {
            let due_after = Duration::from_secs(sent.into()) / rate;
            let pause = due_after.saturating_sub(start.elapsed());
            if stop.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        let [.., high, low] = (sent % SCAN_ADDRESSES).to_be_bytes();
        socket.send_to(&[0], (Ipv4Addr::new(172, 18, 64 + high, low), DISCARD_PORT))?;
    }
    Ok(())
}

fn insert(table: &str, uuid_name: &str, row: &Value) -> Value {
    json!({"op": "insert", "table": table, "uuid-name": uuid_name, "row": row})
}

fn transact_and_sync(lab: &Lab, operations: Vec<Value>) -> anyhow::Result<()> {
    lab.with_database(Daemon::Northbound, |northbound| {
        northbound.transact(operations)
    })?;
    Ok(lab.sync()?)
}
