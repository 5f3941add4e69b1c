//! Tests the errors that the OpenFlow client returns when a bridge is missing, dead or misbehaving.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use neighsteer_openflow::{error::SwitchError, flow::Flow, switch::Switch};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
};

use crate::{BRIDGE, Ovs, client};

const CLIENT_HELLO_LEN: usize = 16;
const BUNDLE_OPEN_LEN: usize = 24;
const DUMP_REQUEST_LEN: usize = 56;
const FLOW_ENTRY_LEN: u8 = 56;

const OPENFLOW_1_3: u8 = 4;
// Message types.
const HELLO: u8 = 0;
const ECHO_REQUEST: u8 = 2;
const MULTIPART_REPLY: u8 = 19;

// Every message starts with a version byte, a type byte, and these two fields.
const LENGTH_FIELD: Range<usize> = 2..4;
const XID_FIELD: Range<usize> = 4..8;

fn flow() -> Flow {
    "cookie=0x1, priority=1, table=0, arp, actions=NORMAL"
        .parse()
        .unwrap()
}

#[tokio::test]
async fn missing_socket_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let switch = Switch::new(directory.path());
    let error = switch.dump_flows(BRIDGE, None).await.unwrap_err();
    assert!(
        matches!(error, SwitchError::SocketMissing { .. }),
        "{error:?}"
    );
    let error = switch.watch_ports(BRIDGE).await.unwrap_err();
    assert!(
        matches!(error, SwitchError::SocketMissing { .. }),
        "{error:?}"
    );
}

#[tokio::test]
async fn connection_is_refused_after_daemon_is_killed() {
    let mut ovs = Ovs::start();
    let switch = client(&ovs);
    switch.add_flows(BRIDGE, &[flow()]).await.unwrap();
    ovs.kill_switch();
    let error = switch.add_flows(BRIDGE, &[flow()]).await.unwrap_err();
    assert!(matches!(error, SwitchError::Refused { .. }), "{error:?}");
}

#[tokio::test]
async fn version_mismatch_error_mentions_protocols_setting() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=1);
    ovs.vsctl(&["set", "bridge", BRIDGE, "protocols=OpenFlow13"]);
    let switch = client(&ovs);
    switch.add_flows(BRIDGE, &[flow()]).await.unwrap();
    let error = switch.ports(BRIDGE).await.unwrap_err();
    assert!(matches!(error, SwitchError::Version { .. }), "{error:?}");
    assert!(error.to_string().contains("protocols"), "{error}");
}

/// Starts a fake bridge that sends an OpenFlow 1.3 HELLO and then runs `script`.
async fn fake_bridge<F: Future<Output = ()> + Send>(
    script: impl FnOnce(UnixStream) -> F + Send + 'static,
) -> (tempfile::TempDir, Switch) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(format!("{BRIDGE}.mgmt"));
    let listener = UnixListener::bind(path).unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let hello = [OPENFLOW_1_3, HELLO, 0, 8, 0, 0, 0, 1];
        stream.write_all(&hello).await.unwrap();
        script(stream).await;
    });
    let switch = Switch::new(directory.path()).with_timeout(Duration::from_millis(300));
    (directory, switch)
}

#[tokio::test]
async fn connection_closed_mid_bundle_is_an_error() {
    let (_directory, switch) = fake_bridge(async |mut stream: UnixStream| {
        // Read the HELLO and the bundle open request, then hang up.
        let mut received = [0; CLIENT_HELLO_LEN + BUNDLE_OPEN_LEN];
        stream.read_exact(&mut received).await.unwrap();
    })
    .await;
    let error = switch.add_flows(BRIDGE, &[flow()]).await.unwrap_err();
    assert!(matches!(error, SwitchError::Closed { .. }), "{error:?}");
}

#[tokio::test]
async fn unresponsive_bridge_times_out() {
    let (_directory, switch) = fake_bridge(async |mut stream: UnixStream| {
        let mut received = Vec::new();
        let _ = stream.read_to_end(&mut received).await;
    })
    .await;
    let error = switch.add_flows(BRIDGE, &[flow()]).await.unwrap_err();
    assert!(matches!(error, SwitchError::Timeout { .. }), "{error:?}");
}

#[tokio::test]
async fn malformed_message_closes_connection() {
    let (_directory, switch) = fake_bridge(async |mut stream: UnixStream| {
        // An echo request with a length of 4, which is shorter than the header.
        let echo = [OPENFLOW_1_3, ECHO_REQUEST, 0, 4, 0, 0, 0, 9];
        stream.write_all(&echo).await.unwrap();
        let mut received = Vec::new();
        let _ = stream.read_to_end(&mut received).await;
    })
    .await;
    let error = switch.add_flows(BRIDGE, &[flow()]).await.unwrap_err();
    assert!(matches!(error, SwitchError::Malformed { .. }), "{error:?}");
}

#[tokio::test]
async fn empty_change_does_not_contact_bridge() {
    let switch = Switch::new("/nonexistent");
    switch
        .change_flows(BRIDGE, &Default::default())
        .await
        .unwrap();
    switch.set_no_flood(BRIDGE, &BTreeMap::new()).await.unwrap();
}

#[tokio::test]
async fn endless_flow_dump_is_aborted() {
    // A multipart reply with the "more" flag set and 1,000 flows. Each flow is a 56-byte entry for
    // table 0 with an empty match and no instructions.
    let mut reply = vec![OPENFLOW_1_3, MULTIPART_REPLY, 0, 0, 0, 0, 0, 0];
    // The multipart type (1 = flows), the flags (1 = more), and padding.
    reply.extend_from_slice(&[0, 1, 0, 1, 0, 0, 0, 0]);
    for _ in 0..1000 {
        let mut flow = [0; FLOW_ENTRY_LEN as usize];
        // Set the entry's length, then the match header (type OXM, length 4).
        flow[1] = FLOW_ENTRY_LEN;
        flow[48..52].copy_from_slice(&[0, 1, 0, 4]);
        reply.extend_from_slice(&flow);
    }

    let length = u16::try_from(reply.len()).unwrap();
    reply[LENGTH_FIELD].copy_from_slice(&length.to_be_bytes());
    let (_directory, switch) = fake_bridge(async move |mut stream: UnixStream| {
        // Read the HELLO and the dump request, and copy the request's xid into the reply.
        let mut received = [0; CLIENT_HELLO_LEN + DUMP_REQUEST_LEN];
        stream.read_exact(&mut received).await.unwrap();
        let request = &received[CLIENT_HELLO_LEN..];
        reply[XID_FIELD].copy_from_slice(&request[XID_FIELD]);
        while stream.write_all(&reply).await.is_ok() {}
    })
    .await;
    let switch = switch.with_timeout(Duration::from_secs(60));
    let error = switch.dump_flows(BRIDGE, None).await.unwrap_err();
    assert!(matches!(error, SwitchError::Endless { .. }), "{error:?}");
}
