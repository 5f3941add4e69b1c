//! Sends a single GET request to an agent's HTTP port, tunnelled the same way as
//! `kubectl port-forward`.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::Message;

use super::{Api, Container, Error, websocket::connection_lost};

// Channel numbers in the port-forward protocol.
const DATA: u8 = 0;
const ERROR: u8 = 1;
/// Each port-forward channel starts with the port number, which takes this many bytes.
const PORT_PREFIX_LEN: usize = 2;
/// Maximum combined size of the status line and headers, in bytes.
const MAX_HEAD_BYTES: usize = 8 * 1024;

impl Api {
    /// Sends a GET to a pod's port, and returns the HTTP status and the body. Fails as soon as the
    /// response exceeds `max_mib` MiB.
    pub(crate) async fn get_via_port_forward(
        &self,
        container: &Container,
        port: u16,
        route: &str,
        max_mib: usize,
    ) -> Result<(u16, Vec<u8>), Error> {
        let Container { namespace, pod, .. } = container;
        let target = format!("/api/v1/namespaces/{namespace}/pods/{pod}/portforward?ports={port}");
        let mut socket = self.websocket(&target, "v4.channel.k8s.io").await?;
        let request = format!("GET {route} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\n\r\n");
        let request = Message::binary([&[DATA], request.as_bytes()].concat());
        socket.send(request).await.map_err(connection_lost)?;

        let mut data = Vec::new();
        let mut error = Vec::new();
        while let Some(message) = socket.next().await {
            let Message::Binary(message) = message.map_err(connection_lost)? else {
                continue;
            };
            // The first byte of each message is its channel number.
            match message.split_first() {
                Some((&DATA, bytes)) => data.extend(bytes),
                Some((&ERROR, bytes)) => error.extend(bytes),
                _ => {}
            }
            if let Some(text) = error.get(PORT_PREFIX_LEN..)
                && !text.is_empty()
            {
                let text = String::from_utf8_lossy(text);
                return Err(Error::other(format!("port-forward failed: {text}")));
            }
            if data.len() > max_mib << 20 {
                let error = format!("the answer is larger than {max_mib} MiB");
                return Err(Error::other(error));
            }
            if let Some((status, body)) = data.get(PORT_PREFIX_LEN..).and_then(parse_response) {
                // Close cleanly so the API server doesn't log an error. We already have the full
                // response, so a failure here is harmless.
                let _ = timeout(Duration::from_secs(1), socket.close(None)).await;
                return Ok((status, body.to_vec()));
            }
        }
        Err(connection_lost("it was closed"))
    }
}

/// Parses the HTTP status and body, or returns `None` if the response is still incomplete. Relies
/// on the agent always sending `content-length`.
fn parse_response(bytes: &[u8]) -> Option<(u16, &[u8])> {
    const HEAD_END: &[u8] = b"\r\n\r\n";

    let head_len = bytes
        .windows(HEAD_END.len())
        .take(MAX_HEAD_BYTES)
        .position(|window| window == HEAD_END)?;
    let (head, body) = bytes.split_at(head_len + HEAD_END.len());
    let head = str::from_utf8(head).ok()?.to_ascii_lowercase();
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length:"))?;
    let length: usize = length.trim().parse().ok()?;
    let body = body.get(..length)?;
    Some((status, body))
}
