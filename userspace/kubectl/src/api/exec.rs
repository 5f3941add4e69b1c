//! Runs a command in a container, as `kubectl exec` does.

use std::{io::Write, time::Duration};

use futures_util::StreamExt as _;
use neighsteer_contract::text::Text;
use serde::Deserialize;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::Message;

use super::{Api, Error, invalid_response, websocket::connection_lost};

// Channel numbers in the exec protocol.
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
/// Maximum number of bytes buffered for each of stderr and the exec status.
const MAX_DIAGNOSTICS: usize = 16 * 1024;
const MIB: usize = 1024 * 1024;

/// The container in which a command runs.
#[derive(Clone, Debug)]
pub(crate) struct Container {
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) name: String,
}

/// Exit code and stderr from a finished command.
#[derive(Debug)]
pub(crate) struct Exit {
    pub(crate) code: u8,
    stderr: Vec<u8>,
}

impl Exit {
    pub(crate) const fn new(code: u8, stderr: Vec<u8>) -> Self {
        Self { code, stderr }
    }

    /// Pairs the parsed output with the exit code.
    ///
    /// A non-zero code is not an error as long as the output parses, because `why` can print a
    /// valid report and still exit with 2.
    pub(crate) fn with_output<T>(&self, parsed: serde_json::Result<T>) -> Result<(T, u8), Error> {
        match parsed {
            Ok(output) => Ok((output, self.code)),
            // Codes above 1 mean that the command failed, which stderr explains better.
            Err(_) if self.code > 1 => Err(self.error()),
            Err(error) => Err(invalid_response(error)),
        }
    }

    /// Extracts notes and warnings from stderr. Warnings from the logger have their timestamp and
    /// module stripped.
    pub(crate) fn warnings(&self) -> Vec<Text> {
        let stderr = String::from_utf8_lossy(&self.stderr);
        stderr
            .lines()
            .filter_map(|line| {
                line.strip_prefix("warning: ")
                    .or(line.strip_prefix("note: "))
                    .or_else(|| {
                        let (_timestamp, rest) = line.split_once("Z  WARN ")?;
                        let (_module, message) = rest.split_once(": ")?;
                        Some(message)
                    })
            })
            .map(Text::new)
            .collect()
    }

    /// Extracts the error message from stderr after a failure.
    pub(crate) fn error(&self) -> Error {
        let stderr = String::from_utf8_lossy(&self.stderr);
        let line = stderr.lines().find_map(|line| line.strip_prefix("error: "));
        Error::other(match line.or_else(|| stderr.lines().last()) {
            Some(line) => line.to_owned(),
            None => format!("the command ended with exit code {}", self.code),
        })
    }
}

/// The Kubernetes `Status` object that reports how the command ended.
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
        let exit_cause = self
            .details
            .causes
            .iter()
            .find(|cause| cause.reason == "ExitCode");
        match exit_cause.and_then(|cause| cause.message.parse().ok()) {
            Some(code) => Ok(code),
            None if self.status == "Success" => Ok(0),
            None => Err(Error::other(format!("exec failed: {}", self.message))),
        }
    }
}

impl Api {
    /// Runs `neighsteer` directly, without a shell. Fails as soon as stdout exceeds `max_mib` MiB.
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
                ("container", name.as_str()),
                ("stdout", "true"),
                ("stderr", "true"),
            ])
            .extend_pairs(command.map(|word| ("command", word)))
            .finish();
        let target = format!("/api/v1/namespaces/{namespace}/pods/{pod}/exec?{query}");
        let protocols = "v5.channel.k8s.io, v4.channel.k8s.io";
        let mut socket = self.websocket(&target, protocols).await?;

        let mut stderr = Vec::new();
        let mut status = Vec::new();
        let mut stdout_len = 0;
        while let Some(message) = socket.next().await {
            let Message::Binary(message) = message.map_err(connection_lost)? else {
                continue;
            };
            // The first byte of each message is its channel number.
            match message.split_first() {
                Some((&STDOUT, bytes)) => {
                    stdout_len += bytes.len();
                    if stdout_len > max_mib * MIB {
                        let error = format!("the answer is larger than {max_mib} MiB");
                        return Err(Error::other(error));
                    }
                    stdout.write_all(bytes).map_err(|error| {
                        Error::other(format!("cannot save the answer: {error}"))
                    })?;
                }
                Some((&STDERR, bytes)) => append_capped(&mut stderr, bytes),
                Some((&STATUS, bytes)) => {
                    append_capped(&mut status, bytes);
                    // The status is sent after all other output.
                    if let Ok(status) = serde_json::from_slice::<Status>(&status) {
                        // Close cleanly so the API server doesn't log an error. We already have the
                        // full response, so a failure here is harmless.
                        let _ = timeout(Duration::from_secs(1), socket.close(None)).await;
                        let code = status.code()?;
                        return Ok(Exit { code, stderr });
                    }
                }
                _ => {}
            }
        }
        Err(connection_lost("it was closed"))
    }
}

fn append_capped(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.extend(bytes.iter().take(MAX_DIAGNOSTICS - buffer.len()));
}
