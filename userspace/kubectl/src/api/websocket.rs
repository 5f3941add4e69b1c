//! Opens the WebSocket connections used for exec and port-forward. In both protocols, each message
//! starts with a channel number.

use http::StatusCode;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        handshake::client::generate_key,
        protocol::{Role, WebSocketConfig},
    },
};

use super::{Api, Error};

/// Maximum WebSocket message size in bytes. The kubelet sends 32 KiB at a time.
const MAX_MESSAGE: usize = 1 << 20;

impl Api {
    pub(super) async fn websocket(
        &self,
        target: &str,
        protocols: &str,
    ) -> Result<WebSocketStream<TokioIo<Upgraded>>, Error> {
        let key = generate_key();
        let headers = [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", &key),
            ("sec-websocket-protocol", protocols),
        ];
        let response = self.send(target, &headers).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let error = "the API server, or a proxy in front of it, does not allow a WebSocket";
            return Err(Error::other(error));
        }
        let connection = TokioIo::new(
            hyper::upgrade::on(response)
                .await
                .map_err(connection_lost)?,
        );
        let config = WebSocketConfig::default()
            .read_buffer_size(32 << 10)
            .max_message_size(Some(MAX_MESSAGE))
            .max_frame_size(Some(MAX_MESSAGE));
        Ok(WebSocketStream::from_raw_socket(connection, Role::Client, Some(config)).await)
    }
}

pub(super) fn connection_lost(error: impl std::fmt::Display) -> Error {
    let error = format!("the connection ended before the command did: {error}");
    Error::other(error)
}
