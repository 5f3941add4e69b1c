//! Tests for echo handling, inactivity probes and connection errors, run over an in-memory stream.
//!
//! A connection only does I/O while `next` is polled, so tests drive it by calling that under a
//! short timeout.

use tokio::io::DuplexStream;

use super::*;
use crate::wire::frame::FrameError;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_MESSAGE_BYTES: usize = 1000;

/// Returns a client connection and the server's end of its stream.
fn connected_pair() -> (Connection, DuplexStream) {
    let (client, server) = tokio::io::duplex(1 << 20);
    let is_tls = false;
    (
        Connection::new(
            Box::new(client),
            MAX_MESSAGE_BYTES,
            Some(PROBE_INTERVAL),
            is_tls,
        ),
        server,
    )
}

/// Reads the next `bytes` bytes that the client has sent.
async fn read_from_client(server: &mut DuplexStream, bytes: usize) -> String {
    let mut buffer = vec![0; bytes];
    server.read_exact(&mut buffer).await.unwrap();
    String::from_utf8(buffer).unwrap()
}

#[tokio::test(start_paused = true)]
async fn echo_is_answered_with_its_id_and_params() {
    let (mut connection, mut server) = connected_pair();
    let echo = br#"{"id":"echo","method":"echo","params":[1,"a"]}"#;
    // Deliver the request one byte at a time.
    for byte in echo {
        server.write_all(&[*byte]).await.unwrap();
        let _timed_out = tokio::time::timeout(Duration::from_millis(1), connection.next()).await;
    }
    let expected = r#"{"error":null,"id":"echo","result":[1,"a"]}"#;
    assert_eq!(
        read_from_client(&mut server, expected.len()).await,
        expected
    );
}

#[tokio::test(start_paused = true)]
async fn unknown_server_requests_are_rejected() {
    let (mut connection, mut server) = connected_pair();
    server
        .write_all(br#"{"id":5,"method":"steal","params":[]}"#)
        .await
        .unwrap();
    let _timed_out = tokio::time::timeout(Duration::from_millis(1), connection.next()).await;
    let expected = r#"{"error":"unknown method","id":5,"result":null}"#;
    assert_eq!(
        read_from_client(&mut server, expected.len()).await,
        expected
    );
}

#[tokio::test(start_paused = true)]
async fn silent_server_is_probed_once_then_disconnected() {
    let (mut connection, mut server) = connected_pair();
    let start = Instant::now();
    let error = connection.next().await.unwrap_err();
    assert!(matches!(error, SessionError::Silent { .. }), "{error:?}");
    assert_eq!(start.elapsed(), PROBE_INTERVAL * 2);
    drop(connection);
    let mut sent_by_client = String::new();
    server.read_to_string(&mut sent_by_client).await.unwrap();
    assert_eq!(sent_by_client, r#"{"id":0,"method":"echo","params":[]}"#);
}

#[tokio::test(start_paused = true)]
async fn any_received_byte_resets_the_probe() {
    let (mut connection, mut server) = connected_pair();
    for byte in br#"{"method":"update3"#.iter() {
        server.write_all(&[*byte]).await.unwrap();
        let outcome = tokio::time::timeout(PROBE_INTERVAL * 3 / 2, connection.next()).await;
        // Our timeout fired, so the connection has not failed.
        assert!(outcome.is_err(), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn answered_probes_keep_connection_alive() {
    let (mut connection, mut server) = connected_pair();
    let serve = async {
        let probe = r#"{"id":0,"method":"echo","params":[]}"#;
        for _ in 0..100 {
            assert_eq!(read_from_client(&mut server, probe.len()).await, probe);
            server
                .write_all(br#"{"id":0,"result":[],"error":null}"#)
                .await
                .unwrap();
        }
    };
    tokio::select! {
        result = connection.next() => panic!("{result:?}"),
        () = serve => {}
    }
}

#[tokio::test(start_paused = true)]
async fn eof_mid_message_reports_partial_length() {
    let (mut connection, mut server) = connected_pair();
    server.write_all(b"{\"id\":1,").await.unwrap();
    drop(server);
    let error = connection.next().await.unwrap_err();
    assert!(
        matches!(error, SessionError::Closed { partial: 8 }),
        "{error:?}"
    );
    assert_eq!(
        error.to_string(),
        "the server closed the connection 8 bytes into a message"
    );
}

#[tokio::test(start_paused = true)]
async fn oversized_message_is_rejected_early() {
    let (mut connection, mut server) = connected_pair();
    server.write_all(b"{\"params\":\"").await.unwrap();
    server
        .write_all(&[b'x'; 2 * MAX_MESSAGE_BYTES])
        .await
        .unwrap();
    let error = connection.next().await.unwrap_err();
    assert!(
        matches!(
            error,
            SessionError::Frame(FrameError::Oversized {
                limit: MAX_MESSAGE_BYTES
            })
        ),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn malformed_message_fails_connection() {
    for message in [
        "{]",
        "{\"id\":1,\"result\":tru}",
        "{\"x\":1}",
        "{\"\u{0}\":1}",
    ] {
        let (mut connection, mut server) = connected_pair();
        server.write_all(message.as_bytes()).await.unwrap();
        let error = connection.next().await.unwrap_err();
        assert!(matches!(error, SessionError::Message(_)), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn too_many_unread_echo_replies_fail_connection() {
    let (client, mut server) = tokio::io::duplex(1024);
    let is_tls = false;
    let max_message_bytes = 1 << 20;
    let probe_interval = None;
    let mut connection =
        Connection::new(Box::new(client), max_message_bytes, probe_interval, is_tls);
    let params = "x".repeat(1000);
    let echo = format!(r#"{{"id":1,"method":"echo","params":["{params}"]}}"#);
    let flood = async { while server.write_all(echo.as_bytes()).await.is_ok() {} };
    let error = tokio::select! {
        result = connection.next() => result.unwrap_err(),
        () = flood => panic!("the client stopped reading"),
    };
    assert!(matches!(error, SessionError::Unread { .. }), "{error:?}");
}
