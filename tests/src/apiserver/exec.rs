//! Mocks the pod `exec` endpoint by streaming a scripted command result over a WebSocket
//! (`v5.channel.k8s.io`).

use std::{io, process::Output, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    time::sleep,
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::protocol::{Message, Role},
};

use super::http::{Connection, send_error, wait_for_disconnect};

/// Maximum size of a kubelet message.
const MAX_MESSAGE_LEN: usize = 32 * 1024;

const STDOUT_CHANNEL: u8 = 1;
const STDERR_CHANNEL: u8 = 2;
const STATUS_CHANNEL: u8 = 3;

/// The scripted outcome of an exec request.
#[derive(Clone, Debug)]
pub enum Exec {
    /// The command writes the given stdout and stderr, then exits with the given code.
    Exits(Vec<u8>, String, i32),
    /// The inner outcome happens after a delay.
    After(Duration, Box<Self>),
    /// Simulates an unreachable kubelet: the server stays silent until the client disconnects.
    Hangs,
    /// The server rejects the request with the given HTTP status and message.
    Refused(u16, String),
    /// The command writes the given stdout, then the connection closes without an exit code.
    Disconnects(Vec<u8>),
    /// The command prints spaces until the client disconnects.
    Endless,
}

impl From<Output> for Exec {
    fn from(output: Output) -> Self {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        // A container killed by SIGKILL exits with code 137.
        Self::Exits(output.stdout, stderr, output.status.code().unwrap_or(137))
    }
}

impl Exec {
    /// Responds to one request. Returns whether the connection stays open.
    pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
        mut self,
        stream: &mut S,
    ) -> io::Result<Connection> {
        while let Self::After(delay, outcome) = self {
            sleep(delay).await;
            self = *outcome;
        }
        match &self {
            Self::Hangs => return wait_for_disconnect(stream).await,
            Self::Refused(code, message) => return send_error(stream, *code, message).await,
            _ => {}
        }

        let head = "HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: Upgrade\r\n\
                    sec-websocket-protocol: v5.channel.k8s.io\r\n\r\n";
        stream.write_all(head.as_bytes()).await?;
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
        // The first byte of each message selects the channel.
        let mut send = async |channel: u8, bytes: &[u8]| {
            let message = Message::binary([&[channel], bytes].concat());
            socket.send(message).await.map_err(io::Error::other)
        };

        // The real server begins with an empty message.
        send(STDOUT_CHANNEL, &[]).await?;
        if let Self::Exits(stdout, ..) | Self::Disconnects(stdout) = &self {
            for chunk in stdout.chunks(MAX_MESSAGE_LEN) {
                send(STDOUT_CHANNEL, chunk).await?;
            }
        }
        match self {
            Self::Exits(_, stderr, code) => {
                send(STDERR_CHANNEL, stderr.as_bytes()).await?;
                let status = match code {
                    0 => json!({"metadata": {}, "status": "Success"}),
                    _ => json!({
                        "status": "Failure", "reason": "NonZeroExitCode", "message": "command terminated",
                        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
                    }),
                };
                send(STATUS_CHANNEL, status.to_string().as_bytes()).await?;
                // Wait for the client to close the connection.
                socket.next().await;
            }
            Self::Endless => loop {
                send(STDOUT_CHANNEL, &[b' '; MAX_MESSAGE_LEN]).await?;
            },
            _ => {}
        }
        Ok(Connection::Close)
    }
}
