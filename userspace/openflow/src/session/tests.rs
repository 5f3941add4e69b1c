//! Tests for OpenFlow connection handling, run against a mock bridge on a Unix socket.

use tokio::net::{UnixListener, UnixStream};

use super::*;
use crate::wire::Message::{Flows, Other};

const TIMEOUT: Duration = Duration::from_secs(10);
const VERSION_1_3: u8 = 4;
const HEADER_LEN: usize = 8;

// Offsets in the OpenFlow header.
const TYPE_OFFSET: usize = 1;
const LENGTH_LOW_BYTE: usize = 3;
const XID_LOW_BYTE: usize = 7;

// OpenFlow 1.3 message types.
const HELLO: u8 = 0;
const ERROR: u8 = 1;
const ECHO_REQUEST: u8 = 2;
const ECHO_REPLY: u8 = 3;
const PACKET_IN: u8 = 10;
const MULTIPART_REPLY: u8 = 19;
const BARRIER_REQUEST: u8 = 20;
const BARRIER_REPLY: u8 = 21;

/// Returns both ends of an OpenFlow 1.3 connection that has completed the handshake.
async fn connect_pair() -> (tempfile::TempDir, Session, UnixStream) {
    let directory = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(directory.path().join("br0.mgmt")).unwrap();
    let bridge = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&message(HELLO, 1, &[])).await.unwrap();
        assert_eq!(receive(&mut stream).await[TYPE_OFFSET], HELLO);
        stream
    };
    let session = Session::connect(
        directory.path(),
        TIMEOUT,
        "br0",
        "run a test",
        Version::V1_3,
    );
    let (session, stream) = tokio::join!(session, bridge);
    (directory, session.unwrap(), stream)
}

fn message(kind: u8, xid: u8, body: &[u8]) -> Vec<u8> {
    let length = u8::try_from(HEADER_LEN + body.len()).unwrap();
    [&[VERSION_1_3, kind, 0, length, 0, 0, 0, xid], body].concat()
}

async fn receive(stream: &mut UnixStream) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_LEN];
    stream.read_exact(&mut bytes).await.unwrap();
    bytes.resize(bytes[LENGTH_LOW_BYTE].into(), 0);
    stream.read_exact(&mut bytes[HEADER_LEN..]).await.unwrap();
    bytes
}

#[tokio::test]
async fn echo_request_is_answered_internally() {
    let (_directory, mut session, mut bridge) = connect_pair().await;
    let bridge_side = async {
        let echo = message(ECHO_REQUEST, 7, b"alive?");
        bridge.write_all(&echo).await.unwrap();
        let reply = receive(&mut bridge).await;
        let barrier = message(BARRIER_REPLY, 8, &[]);
        bridge.write_all(&barrier).await.unwrap();
        reply
    };
    let (next, reply) = tokio::join!(session.next(), bridge_side);
    let next = next.unwrap();
    assert_eq!((next.xid, next.message), (8, Other));
    assert_eq!(reply, message(ECHO_REPLY, 7, b"alive?"));
}

#[tokio::test]
async fn next_is_cancel_safe_mid_message() {
    let (_directory, mut session, mut bridge) = connect_pair().await;
    let bytes = [5, 6, 7]
        .map(|xid| message(PACKET_IN, xid, &[xid; 20]))
        .concat();
    let mut received_xids = Vec::new();
    for piece in bytes.chunks(5) {
        bridge.write_all(piece).await.unwrap();
        // Cancel `next()` whenever it isn't immediately ready.
        for _ in 0..3 {
            tokio::select! {
                biased;
                next = session.next() => received_xids.push(next.unwrap().xid),
                () = tokio::task::yield_now() => {}
            }
        }
    }
    assert_eq!(received_xids, [5, 6, 7]);
}

#[tokio::test]
async fn send_and_collect_waits_for_last_part_of_matching_reply() {
    let (_directory, mut session, mut bridge) = connect_pair().await;
    let barrier_xid = session.send(Request::Barrier).unwrap();
    let barrier_reply = message(BARRIER_REPLY, barrier_xid.try_into().unwrap(), &[]);
    let bridge_side = async {
        assert_eq!(receive(&mut bridge).await[TYPE_OFFSET], BARRIER_REQUEST);
        let xid = receive(&mut bridge).await[XID_LOW_BYTE];
        // An empty flow dump in two parts. Only the first has the "more" flag set.
        let first = message(MULTIPART_REPLY, xid, &[0, 1, 0, 1, 0, 0, 0, 0]);
        let last = message(MULTIPART_REPLY, xid, &[0, 1, 0, 0, 0, 0, 0, 0]);
        let replies = [barrier_reply, first, last].concat();
        bridge.write_all(&replies).await.unwrap();
    };
    let (reply, ()) = tokio::join!(session.send_and_collect(Request::Flows(None)), bridge_side);
    assert_eq!(reply.unwrap(), [Other, Flows(vec![]), Flows(vec![])]);
}

#[tokio::test]
async fn silent_bridge_is_probed_then_times_out() {
    let (_directory, mut session, mut bridge) = connect_pair().await;
    tokio::time::pause();
    // The idle time counts from the handshake, which ran on the real clock.
    let start = session.last_received;
    let error = session.next_event().await.unwrap_err();
    assert!(matches!(error, SwitchError::Timeout { .. }), "{error:?}");
    assert!(start.elapsed() >= PROBE_INTERVAL + TIMEOUT);
    assert_eq!(receive(&mut bridge).await[TYPE_OFFSET], ECHO_REQUEST);
}

#[tokio::test]
async fn error_sent_before_hang_up_is_still_read() {
    let (_directory, mut session, mut bridge) = connect_pair().await;
    // Error type 1 (bad request), code 5 (permission denied).
    let error = message(ERROR, 0, &[0, 1, 0, 5]);
    bridge.write_all(&error).await.unwrap();
    drop(bridge);
    session.send(Request::Barrier).unwrap();
    let received = session.next().await.unwrap().message;
    assert_eq!(received, Message::Error("OFPBRC_EPERM".to_owned()));
    let end = session.next().await.unwrap_err();
    assert!(matches!(end, SwitchError::Closed { .. }), "{end:?}");
}
