//! Tests the client against a scripted server that violates the protocol or stops responding.

use std::time::Duration;

use neighsteer_common::backoff::Backoff;
use neighsteer_ovsdb::{
    error::{SessionError, TransactError},
    options::Options,
    remote::{ConnectError, Remote},
    wire::{
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
        operation::Operation,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::peer::Peer;

/// Index of the last seen transaction ID in the params of `monitor_cond_since`.
const LAST_TRANSACTION_PARAM: usize = 3;
const NIL_UUID: &str = "00000000-0000-0000-0000-000000000000";
const ROW: &str = "550e8400-e29b-41d4-a716-446655440000";
const TRANSACTION: &str = "11111111-1111-4111-8111-111111111111";

/// A server whose responses are scripted entirely by the test. It serves a database `D` with one
/// table `T`, which has one integer column `a`.
struct FakeServer {
    listener: TcpListener,
}

/// A client's connection to a [`FakeServer`].
struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
}

impl FakeServer {
    async fn new() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        Self { listener }
    }

    fn options(&self) -> Options {
        let remote = Remote::Tcp {
            host: "127.0.0.1".to_owned(),
            port: self.listener.local_addr().unwrap().port(),
        };
        let table = TableRequest::new("T", ["a"]);
        Options {
            backoff: Backoff {
                first: Duration::from_millis(1),
                longest: Duration::from_millis(10),
            },
            max_message_bytes: 100_000,
            ..Options::new(vec![remote], "D", MonitorRequest::new().table(table))
        }
    }

    async fn accept(&self) -> Connection {
        let (stream, _) = self.listener.accept().await.unwrap();
        Connection {
            stream,
            input: Vec::new(),
        }
    }

    /// Accepts a client and responds to its monitor request with `reply`. Returns the connection
    /// and the request's params.
    async fn accept_monitor(&self, reply: String) -> (Connection, serde_json::Value) {
        let mut connection = self.accept().await;
        // Act like an old server that has no `_Server` database.
        let request = connection.expect_request("get_schema").await;
        connection.refuse(&request, "unknown database").await;
        let request = connection.expect_request("get_schema").await;
        connection
            .answer(
                &request,
                r#"{"name":"D","version":"1","tables":{"T":{"columns":{"a":{"type":"integer"}}}}}"#,
            )
            .await;
        let request = connection.expect_request("monitor_cond_since").await;
        connection.answer(&request, &reply).await;
        (connection, request["params"].clone())
    }

    /// Accepts `peer`, sends it a snapshot, and waits for its first sync.
    async fn accept_and_sync(&self, peer: &mut Peer) -> Connection {
        let ((connection, _params), ()) = tokio::join!(
            self.accept_monitor(snapshot_reply()),
            peer.wait_until(|peer| peer.sync_count > 0)
        );
        connection
    }
}

impl Connection {
    async fn send(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
    }

    /// Reads the next request, and asserts that it calls `method`.
    async fn expect_request(&mut self, method: &str) -> serde_json::Value {
        let request = self
            .next_request()
            .await
            .unwrap_or_else(|| panic!("client disconnected before sending {method}"));
        assert_eq!(request["method"], method);
        request
    }

    /// Replies to echo requests until the client disconnects, and returns how many were answered.
    async fn answer_echoes(&mut self) -> usize {
        let mut echoes = 0;
        while let Some(request) = self.next_request().await {
            assert_eq!(request["method"], "echo");
            let id = &request["id"];
            let answer = format!(r#"{{"id":{id},"result":[],"error":null}}"#);
            if self.stream.write_all(answer.as_bytes()).await.is_err() {
                break;
            }
            echoes += 1;
        }
        echoes
    }

    /// Reads the next request. Returns `None` once the client has disconnected.
    async fn next_request(&mut self) -> Option<serde_json::Value> {
        loop {
            let mut values =
                serde_json::Deserializer::from_slice(&self.input).into_iter::<serde_json::Value>();
            if let Some(Ok(request)) = values.next() {
                let used = values.byte_offset();
                self.input.drain(..used);
                return Some(request);
            }
            // Treat errors as EOF, because closing with an unread reply resets the connection.
            if matches!(self.stream.read_buf(&mut self.input).await, Ok(0) | Err(_)) {
                return None;
            }
        }
    }

    async fn answer(&mut self, request: &serde_json::Value, result: &str) {
        let id = &request["id"];
        self.send(&format!(r#"{{"id":{id},"result":{result},"error":null}}"#))
            .await;
    }

    async fn refuse(&mut self, request: &serde_json::Value, error: &str) {
        let id = &request["id"];
        self.send(&format!(
            r#"{{"id":{id},"result":null,"error":{{"error":"{error}"}}}}"#
        ))
        .await;
    }

    /// Closes the connection with a TCP reset.
    fn reset(self) {
        let stream = self.stream.into_std().unwrap();
        let linger = nix::libc::linger {
            l_onoff: 1,
            l_linger: 0,
        };
        nix::sys::socket::setsockopt(&stream, nix::sys::socket::sockopt::Linger, &linger).unwrap();
    }
}

/// Returns a monitor reply with one row. The leading `false` marks a full snapshot, not a delta.
fn snapshot_reply() -> String {
    format!(r#"[false,"{TRANSACTION}",{{"T":{{"{ROW}":{{"initial":{{"a":1}}}}}}}}]"#)
}

/// Returns a notification that sets column `a` of a row to `json_value`.
fn update_notification(row_uuid: &str, json_value: &str) -> String {
    let changes = format!(r#"{{"T":{{"{row_uuid}":{{"modify":{{"a":{json_value}}}}}}}}}"#);
    format!(r#"{{"id":null,"method":"update3","params":["monitor","{NIL_UUID}",{changes}]}}"#)
}

#[tokio::test]
async fn bad_messages_disconnect_with_specific_errors() {
    let server = FakeServer::new().await;
    let mut peer = Peer::connect(server.options());
    let oversized = format!("{{\"x\":\"{}", "y".repeat(200_000));
    // Any UUID other than `ROW` will do.
    let unknown_uuid = TRANSACTION;
    let unknown_row = update_notification(unknown_uuid, "1");
    let wrong_type = update_notification(ROW, r#""x""#);
    let canceled = r#"{"id":null,"method":"monitor_canceled","params":["monitor"]}"#;
    type Check = fn(&SessionError) -> bool;
    let cases: [(&str, Check); 7] = [
        (&oversized, |error| matches!(error, SessionError::Frame(_))),
        ("HTTP/1.1 400 Bad Request", |error| {
            matches!(error, SessionError::Frame(_))
        }),
        ("{\"id\":1]", |error| {
            matches!(error, SessionError::Message(_))
        }),
        (&unknown_row, |error| {
            matches!(error, SessionError::Update { source, .. }
                if source.to_string().contains("not known"))
        }),
        (&wrong_type, |error| {
            matches!(error, SessionError::Update { source, .. }
                if source.to_string().contains("column a of table T"))
        }),
        (canceled, |error| {
            matches!(error, SessionError::MonitorCanceled)
        }),
        // The connection closes 16 bytes into a message.
        ("{\"id\":null,\"meth", |error| {
            matches!(error, SessionError::Closed { partial: 16 })
        }),
    ];

    let mut expects_resume = false;
    for (round, (message, is_expected_error)) in cases.into_iter().enumerate() {
        let ((mut connection, params), ()) = tokio::join!(
            server.accept_monitor(snapshot_reply()),
            peer.wait_until(|peer| peer.sync_count > round)
        );
        let last_transaction = params[LAST_TRANSACTION_PARAM].as_str().unwrap();
        let resumes = last_transaction == TRANSACTION;
        assert_eq!(resumes, expects_resume, "round {round}: {last_transaction}");
        connection.send(message).await;
        connection.stream.shutdown().await.unwrap();
        peer.wait_until(|peer| peer.errors.len() > round).await;
        assert!(
            is_expected_error(&peer.errors[round]),
            "{:?}",
            peer.errors[round]
        );
        assert_eq!(peer.rows.len(), 1);
        // After a bad update or a cancelled monitor, the cache may be wrong, so the client must
        // request a full snapshot in the next round.
        expects_resume = !matches!(
            *peer.errors[round],
            SessionError::Update { .. } | SessionError::MonitorCanceled
        );
    }
}

#[tokio::test]
async fn connection_reset_leaves_transaction_outcome_unknown() {
    let server = FakeServer::new().await;
    let mut peer = Peer::connect(server.options());
    let mut connection = server.accept_and_sync(&mut peer).await;
    let client = peer.client.clone();
    let transaction =
        tokio::spawn(async move { client.transact(&[Operation::comment("?")]).await });
    connection.expect_request("transact").await;
    connection.reset();
    let error = transaction.await.unwrap().unwrap_err();
    assert!(
        matches!(error, TransactError::ConnectionLost { .. }),
        "{error:?}"
    );
    peer.wait_until(|peer| !peer.errors.is_empty()).await;
    assert!(
        matches!(*peer.errors[0], SessionError::Io(_)),
        "{:?}",
        peer.errors
    );
}

#[tokio::test]
async fn reconnect_applies_incremental_update_to_cache() {
    let server = FakeServer::new().await;
    let mut peer = Peer::connect(server.options());
    let ((connection, params), ()) = tokio::join!(
        server.accept_monitor(snapshot_reply()),
        peer.wait_until(|peer| peer.sync_count == 1)
    );
    assert_eq!(params[LAST_TRANSACTION_PARAM], NIL_UUID);
    drop(connection);
    // The leading `true` marks a delta. Any UUID other than `TRANSACTION` will do as its ID.
    let new_transaction = ROW;
    let delta = format!(r#"[true,"{new_transaction}",{{"T":{{"{ROW}":{{"modify":{{"a":2}}}}}}}}]"#);
    let ((_connection, params), ()) = tokio::join!(
        server.accept_monitor(delta),
        peer.wait_until(|peer| peer.sync_count == 2)
    );
    assert_eq!(params[LAST_TRANSACTION_PARAM], TRANSACTION);
    let row = peer.rows.values().next().unwrap();
    assert_eq!(row.integer("a").unwrap(), 2);
}

#[tokio::test]
async fn malformed_reply_is_not_treated_as_commit() {
    let server = FakeServer::new().await;
    let mut peer = Peer::connect(server.options());
    let mut connection = server.accept_and_sync(&mut peer).await;
    // An unparseable result leaves the outcome unknown. An empty one means that nothing ran.
    for (result, changed_nothing) in [("5", false), ("[{\"count\":\"x\"}]", false), ("[]", true)] {
        let client = peer.client.clone();
        let transaction = tokio::spawn(async move {
            let delete = Operation::delete("T");
            client.transact(&[delete.into()]).await
        });
        let request = connection.expect_request("transact").await;
        connection.answer(&request, result).await;
        let error = transaction.await.unwrap().unwrap_err();
        assert_eq!(
            error.changed_nothing(),
            changed_nothing,
            "{result}: {error:?}"
        );
    }
}

#[tokio::test]
async fn client_fails_over_from_silent_server() {
    let server = FakeServer::new().await;
    let silent = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let mut options = server.options();
    options.remotes.insert(
        0,
        Remote::Tcp {
            host: "127.0.0.1".to_owned(),
            port: silent.local_addr().unwrap().port(),
        },
    );
    options.probe_interval = Some(Duration::from_secs(2));
    let mut peer = Peer::connect(options);
    // The client picks a remote at random, and must end up at the working one.
    let _open_connection = server.accept_and_sync(&mut peer).await;
}

#[tokio::test]
async fn client_disconnects_when_snapshot_never_arrives() {
    let server = FakeServer::new().await;
    let echo_only = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let mut options = server.options();
    let remotes = vec![Remote::Tcp {
        host: "127.0.0.1".to_owned(),
        port: echo_only.local_addr().unwrap().port(),
    }];
    let working_remotes = std::mem::replace(&mut options.remotes, remotes);
    options.snapshot_timeout = Duration::from_secs(2);
    let mut peer = Peer::connect(options);
    let (mut stream, _) = echo_only.accept().await.unwrap();

    // Constant echo requests keep the inactivity probe from firing.
    let send_echoes = async {
        loop {
            let echo = br#"{"id":"echo","method":"echo","params":[]}"#;
            if stream.write_all(echo).await.is_err() {
                // The client has disconnected. Let the other `select!` branch finish.
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = send_echoes => {}
        () = peer.wait_until(|peer| !peer.errors.is_empty()) => {}
    }
    assert!(
        matches!(*peer.errors[0], SessionError::NoSnapshot { .. }),
        "{:?}",
        peer.errors
    );
    peer.client.set_remotes(working_remotes);
    let _open_connection = server.accept_and_sync(&mut peer).await;
}

#[tokio::test]
async fn client_without_remotes_reports_an_error() {
    let server = FakeServer::new().await;
    let mut peer = Peer::connect(Options {
        remotes: Vec::new(),
        ..server.options()
    });
    peer.wait_until(|peer| !peer.errors.is_empty()).await;
    assert!(matches!(
        *peer.errors[0],
        SessionError::Connect(ConnectError::NoRemote)
    ));
}

#[tokio::test]
async fn unanswered_transaction_disconnects_despite_echoes() {
    let server = FakeServer::new().await;
    let mut options = server.options();
    options.transact_timeout = Duration::from_secs(1);
    // The probe only fails if the machine stalls for two intervals, a whole second.
    options.probe_interval = Some(Duration::from_millis(500));
    let mut peer = Peer::connect(options);
    let mut connection = server.accept_and_sync(&mut peer).await;
    let client = peer.client.clone();
    let answer_echoes = async {
        connection.expect_request("transact").await;
        connection.answer_echoes().await
    };
    let delete = [Operation::delete("T").into()];
    let (outcome, echoes, ()) = tokio::join!(
        client.transact(&delete),
        answer_echoes,
        peer.wait_until(|peer| !peer.errors.is_empty())
    );
    let error = outcome.unwrap_err();
    assert!(!error.changed_nothing(), "{error:?}");
    assert!(echoes > 0, "the server must have answered a probe");
    assert!(
        matches!(*peer.errors[0], SessionError::Unanswered { .. }),
        "{:?}",
        peer.errors
    );
}

#[tokio::test]
async fn unanswered_lock_or_condition_disconnects_despite_echoes() {
    for method in ["lock", "monitor_cond_change"] {
        let server = FakeServer::new().await;
        let mut options = server.options();
        options.snapshot_timeout = Duration::from_secs(2);
        let mut peer = Peer::connect(options);
        let mut connection = server.accept_and_sync(&mut peer).await;
        let _lock = if method == "lock" {
            Some(peer.client.lock("a").unwrap())
        } else {
            peer.client
                .set_condition("T", MonitorCondition::AnyOf(Vec::new()))
                .unwrap();
            None
        };
        connection.expect_request(method).await;
        tokio::join!(
            connection.answer_echoes(),
            peer.wait_until(|peer| !peer.errors.is_empty())
        );
        let error = &*peer.errors[0];
        assert!(matches!(error, SessionError::Unanswered { .. }), "{error}");
    }
}
