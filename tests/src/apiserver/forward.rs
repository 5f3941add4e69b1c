//! A port of a pod, as a kubelet forwards it over a WebSocket (`v4.channel.k8s.io`).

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

/// Forwards one request and its answer. `answer` may block; `None` means that the port is closed.
pub(super) async fn play<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    port: u16,
    answer: impl FnOnce(&str) -> Option<String> + Send + 'static,
) -> io::Result<bool> {
    let head = "HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: Upgrade\r\n\
                sec-websocket-protocol: v4.channel.k8s.io\r\n\r\n";
    stream.write_all(head.as_bytes()).await?;
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
    let message = |channel: u8, bytes: &[u8]| Message::binary([&[channel], bytes].concat());
    // The channels for data and for errors each begin with the port.
    for channel in [0, 1] {
        let sent = socket.send(message(channel, &port.to_le_bytes())).await;
        sent.map_err(io::Error::other)?;
    }
    let Some(Ok(Message::Binary(request))) = socket.next().await else {
        return Ok(false);
    };
    let request = String::from_utf8_lossy(&request[1..]).into_owned();
    let (channel, text) = match spawn_blocking(move || answer(&request)).await? {
        Some(answer) => (0, answer),
        None => (1, format!("error forwarding port {port}: refused")),
    };
    for chunk in text.as_bytes().chunks(1_000) {
        let sent = socket.send(message(channel, chunk)).await;
        sent.map_err(io::Error::other)?;
    }
    // Waits for the client's close.
    socket.next().await;
    Ok(false)
}
