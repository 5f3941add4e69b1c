//! Tests for the control socket client, run against a mock daemon.

use tokio::net::UnixListener;

use super::*;

/// Spawns a mock control socket that waits for a request, replies with `chunks` and closes. The
/// task returns the request it received.
async fn mock_daemon(
    chunks: &'static [&'static str],
) -> (tempfile::TempDir, UnixCtl, tokio::task::JoinHandle<String>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("x.ctl");
    let listener = UnixListener::bind(&path).unwrap();
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = vec![0; 4096];
        let length = stream.read(&mut request).await.unwrap();
        for chunk in chunks {
            stream.write_all(chunk.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            tokio::task::yield_now().await;
        }
        String::from_utf8_lossy(&request[..length]).into_owned()
    });
    (directory, UnixCtl::new(path), server)
}

#[tokio::test]
async fn fragmented_reply_is_reassembled() {
    let (_directory, ctl, server) = mock_daemon(&[
        r#"{"id":0,"res"#,
        r#"ult":"a }\" b\n","err"#,
        r#"or":null}"#,
    ])
    .await;
    let output = ctl.call("fdb/show", &["br0"]).await.unwrap();
    assert_eq!(output, "a }\" b\n");
    assert_eq!(
        server.await.unwrap(),
        r#"{"method":"fdb/show","params":["br0"],"id":0}"#
    );
}

#[tokio::test]
async fn error_includes_command_and_daemon_message() {
    let (_directory, ctl, _server) = mock_daemon(&[r#"{"id":0,"error":"no such bridge\n"}"#]).await;
    let error = ctl.call("fdb/show", &["br-no"]).await.unwrap_err();
    assert_eq!(error.to_string(), "fdb/show br-no failed: no such bridge");
}

#[tokio::test]
async fn reply_with_wrong_id_is_rejected() {
    let (_directory, ctl, _server) = mock_daemon(&[r#"{"id":7,"result":"x"}"#]).await;
    let error = ctl.call("version", &[]).await.unwrap_err();
    assert!(matches!(error, UnixCtlError::Malformed { .. }), "{error:?}");
}

#[tokio::test]
async fn connection_closed_mid_reply_is_an_error() {
    let (_directory, ctl, _server) = mock_daemon(&[r#"{"id":0,"resu"#]).await;
    let error = ctl.call("version", &[]).await.unwrap_err();
    assert!(matches!(error, UnixCtlError::Closed { .. }), "{error:?}");
}

#[tokio::test]
async fn unresponsive_daemon_times_out() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("x.ctl");
    let _listener = UnixListener::bind(&path).unwrap();
    let ctl = UnixCtl::new(path).with_timeout(Duration::from_millis(20));
    let error = ctl.call("version", &[]).await.unwrap_err();
    assert!(matches!(error, UnixCtlError::Timeout { .. }), "{error:?}");
}

#[tokio::test]
async fn missing_and_stale_sockets_return_different_errors() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("x.ctl");
    let error = UnixCtl::new(&path).connect().await.unwrap_err();
    assert!(
        matches!(error, UnixCtlError::SocketMissing { .. }),
        "{error:?}"
    );
    // Leave a stale socket file that nothing listens on.
    drop(UnixListener::bind(&path).unwrap());
    let error = UnixCtl::new(&path).connect().await.unwrap_err();
    assert!(
        matches!(error, UnixCtlError::Connection { .. }),
        "{error:?}"
    );
}

#[test]
fn vswitchd_socket_is_located_via_pid_file() {
    let directory = tempfile::tempdir().unwrap();
    let error = UnixCtl::for_vswitchd(directory.path()).unwrap_err();
    assert!(matches!(error, UnixCtlError::PidFile { .. }), "{error:?}");

    let pid_file = directory.path().join("ovs-vswitchd.pid");
    std::fs::write(&pid_file, "4711\n").unwrap();
    let ctl = UnixCtl::for_vswitchd(directory.path()).unwrap();
    assert_eq!(ctl.socket, directory.path().join("ovs-vswitchd.4711.ctl"));

    std::fs::write(&pid_file, "").unwrap();
    let error = UnixCtl::for_vswitchd(directory.path()).unwrap_err();
    assert!(
        matches!(&error, UnixCtlError::PidFile { source, .. }
            if source.to_string() == "\"\" is not a process ID"),
        "{error:?}"
    );
}

#[test]
fn parses_fdb_show_output() {
    let text = " port  VLAN  MAC                Age\n\
                LOCAL     0  02:42:ac:12:00:03  static\n    1     5  02:42:ac:12:00:04    7\n\
                ?     0  02:42:ac:12:00:05    9\n";
    let entries = parse_fdb(text).unwrap();
    let summary: Vec<_> = entries
        .iter()
        .map(|entry| (entry.port, entry.vlan, entry.is_static))
        .collect();
    assert_eq!(
        summary,
        [
            (Some(Port::Local), 0, true),
            (OfPort::from_column(Some(1)).map(Port::Number), 5, false),
            (None, 0, false),
        ]
    );
    assert!(parse_fdb("port VLAN MAC Age\nLOCAL 0\n").is_err());
}
