//! Runs a command in a container, as `kubectl exec` does: over a WebSocket, whose messages begin with a channel's number.

use std::{io::Write, time::Duration};

use futures_util::StreamExt as _;
use http::StatusCode;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::time::timeout;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::protocol::{Message, Role, WebSocketConfig},
};

use super::{Api, Error};
use crate::text::Text;

const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
/// The longest message. A kubelet sends 32 KiB at a time.
const MAX_MESSAGE: usize = 1 << 20;
/// So much is kept of standard error, and of the status.
const MAX_DIAGNOSTICS: usize = 16 << 10;

/// Where a command runs. Its names are valid in Kubernetes.
#[derive(Clone, Debug)]
pub(crate) struct Container {
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) name: String,
}

/// How a command has ended.
#[derive(Debug)]
pub(crate) struct Exit {
    pub(crate) code: u8,
    stderr: Vec<u8>,
}

impl Exit {
    /// What the command said of its failure.
    pub(crate) fn error(&self) -> Error {
        let stderr = String::from_utf8_lossy(&self.stderr);
        let line = stderr.lines().find_map(|it| it.strip_prefix("error: "));
        Error::other(match line.or_else(|| stderr.lines().last()) {
            Some(line) => line.to_owned(),
            None => format!("the command ended with exit code {}", self.code),
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    status: String,
    message: Text,
    details: Details,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    causes: Vec<Cause>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cause {
    reason: String,
    message: String,
}

impl Status {
    fn code(&self) -> Result<u8, Error> {
        let mut causes = self.details.causes.iter();
        let code = causes.find(|it| it.reason == "ExitCode");
        match code.and_then(|it| it.message.parse().ok()) {
            Some(code) => Ok(code),
            None if self.status == "Success" => Ok(0),
            None => Err(Error::other(format!("exec failed: {}", self.message))),
        }
    }
}

impl Api {
    /// Runs `neighsteer` with these arguments and no shell. Fails as soon as its output exceeds `max_mib`.
    pub(crate) async fn exec(
        &self,
        container: &Container,
        arguments: &[&str],
        stdout: &mut impl Write,
        max_mib: usize,
    ) -> Result<Exit, Error> {
        let Container {
            namespace,
            pod,
            name,
        } = container;
        let command = ["neighsteer"].iter().chain(arguments);
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([
                ("container", &**name),
                ("stdout", "true"),
                ("stderr", "true"),
            ])
            .extend_pairs(command.map(|it| ("command", it)))
            .finish();
        let target = format!("/api/v1/namespaces/{namespace}/pods/{pod}/exec?{query}");
        // 16 random bytes in base64.
        let key = String::from_iter((0..21).map(|_| fastrand::alphanumeric())) + "A==";
        let headers = [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", &key),
            (
                "sec-websocket-protocol",
                "v5.channel.k8s.io, v4.channel.k8s.io",
            ),
        ];
        let response = self.send(&target, &headers).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let error = "the API server, or a proxy in front of it, does not allow a WebSocket";
            return Err(Error::other(error));
        }
        let connection = hyper::upgrade::on(response).await.map_err(broken)?;
        let config = WebSocketConfig::default()
            .read_buffer_size(32 << 10)
            .max_message_size(Some(MAX_MESSAGE))
            .max_frame_size(Some(MAX_MESSAGE));
        let connection = TokioIo::new(connection);
        let mut socket =
            WebSocketStream::from_raw_socket(connection, Role::Client, Some(config)).await;

        let (mut stderr, mut status, mut length) = (Vec::new(), Vec::new(), 0);
        while let Some(message) = socket.next().await {
            let Message::Binary(message) = message.map_err(broken)? else {
                continue;
            };
            match message.split_first() {
                Some((&STDOUT, bytes)) => {
                    length += bytes.len();
                    if length > max_mib << 20 {
                        let error = format!("the answer is larger than {max_mib} MiB");
                        return Err(Error::other(error));
                    }
                    let written = stdout.write_all(bytes);
                    written.map_err(|it| Error::other(format!("cannot save the answer: {it}")))?;
                }
                Some((&STDERR, bytes)) => append(&mut stderr, bytes),
                Some((&STATUS, bytes)) => {
                    append(&mut status, bytes);
                    // The status follows all output.
                    if let Ok(status) = serde_json::from_slice::<Status>(&status) {
                        // Without this the API server logs an error. The answer is complete in any case.
                        let _ = timeout(Duration::from_secs(1), socket.close(None)).await;
                        let code = status.code()?;
                        return Ok(Exit { code, stderr });
                    }
                }
                _ => {}
            }
        }
        Err(broken("it was closed"))
    }
}

fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.extend(bytes.iter().take(MAX_DIAGNOSTICS - buffer.len()));
}

fn broken(error: impl std::fmt::Display) -> Error {
    let error = format!("the connection ended before the command did: {error}");
    Error::other(error)
}
