//! Mocks the pod `portforward` endpoint, using the kubelet's WebSocket protocol
//! (`v4.channel.k8s.io`).

use std::io;

use futures_util::{SinkExt as _, StreamExt as _};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    task::spawn_blocking,
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::protocol::{Message, Role},
};

use super::http::Connection;

const DATA_CHANNEL: u8 = 0;
const ERROR_CHANNEL: u8 = 1;

/// Passes one request to `handler` and sends back the response. `handler` may block, and returns
/// `None` to simulate a closed port.
pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    port: u16,
    handler: impl FnOnce(&str) -> Option<String> + Send + 'static,
) -> io::Result<Connection> {
    let head = "HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: Upgrade\r\n\
                sec-websocket-protocol: v4.channel.k8s.io\r\n\r\n";
    stream.write_all(head.as_bytes()).await?;
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
    let message = |channel: u8, bytes: &[u8]| Message::binary([&[channel], bytes].concat());

    // The first message on each channel is the port number.
    for channel in [DATA_CHANNEL, ERROR_CHANNEL] {
        socket
            .send(message(channel, &port.to_le_bytes()))
            .await
            .map_err(io::Error::other)?;
    }

    let Some(Ok(Message::Binary(request))) = socket.next().await else {
        return Ok(Connection::Close);
    };
    // Skip the first byte, which is the channel number.
    let request = String::from_utf8_lossy(&request[1..]).into_owned();
    let (channel, payload) = match spawn_blocking(move || handler(&request)).await? {
        Some(response) => (DATA_CHANNEL, response),
        None => (
            ERROR_CHANNEL,
            format!("error forwarding port {port}: refused"),
        ),
    };
    for chunk in payload.as_bytes().chunks(1_000) {
        socket
            .send(message(channel, chunk))
            .await
            .map_err(io::Error::other)?;
    }
    // Wait for the client to close the connection.
    socket.next().await;
    Ok(Connection::Close)
}
