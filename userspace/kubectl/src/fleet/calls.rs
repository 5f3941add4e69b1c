//! Queries a single agent, either through its HTTP port or by running a command in its pod.

use std::io::{self, BufReader};

use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use super::Fleet;
use crate::{
    api::{Error, invalid_response},
    fleet::agents::Agent,
};

/// Maximum size of a JSON response. This is ten times the status size for a node with 500 networks
/// and 200 incidents.
const MAX_ANSWER_MIB: usize = 4;
const JSON_FLAGS: [&str; 2] = ["--output", "json"];

impl Fleet {
    /// Runs a command with `--output json` in the agent's pod, and returns the parsed JSON and the
    /// exit code. Notes and warnings from stderr are recorded as caveats.
    pub(crate) async fn exec_json<T: DeserializeOwned>(
        &self,
        agent: &Agent,
        arguments: &[&str],
    ) -> Result<(T, u8), Error> {
        let arguments = [arguments, &JSON_FLAGS].concat();
        let mut stdout = Vec::new();
        let exit = self
            .api
            .exec(&agent.container, &arguments, &mut stdout, MAX_ANSWER_MIB)
            .await?;
        self.add_caveats(agent, exit.warnings());
        exit.with_output(serde_json::from_slice(&stdout))
    }

    /// Like [`Fleet::exec_json`], but parses up to `max_mib` MiB as a stream. Intended for large
    /// responses that `T` mostly discards.
    pub(crate) async fn exec_json_streaming<T: DeserializeOwned + Send + 'static>(
        &self,
        agent: &Agent,
        arguments: &[&str],
        max_mib: usize,
    ) -> Result<(T, u8), Error> {
        let read_error =
            |error: io::Error| Error::other(format!("cannot read the answer: {error}"));
        let (reader, mut writer) = io::pipe().map_err(read_error)?;
        let parser = spawn_blocking(move || {
            let mut reader = BufReader::new(reader);
            let parsed = serde_json::from_reader::<_, T>(&mut reader);
            // Drain the output even if the JSON is invalid: the exit code follows it and explains
            // the failure.
            io::copy(&mut reader, &mut io::sink()).map(|_| parsed)
        });
        let arguments = [arguments, &JSON_FLAGS].concat();
        let exit = self
            .api
            .exec(&agent.container, &arguments, &mut writer, max_mib)
            .await?;
        // Close the pipe so that the parser reaches the end of its input.
        drop(writer);
        self.add_caveats(agent, exit.warnings());
        let parsed = parser.await.map_err(|error| read_error(error.into()))?;
        exit.with_output(parsed.map_err(read_error)?)
    }

    /// Fetches JSON from `route` on the agent's HTTP port using port-forward.
    pub(crate) async fn http_get<T: DeserializeOwned>(
        &self,
        agent: &Agent,
        route: &str,
    ) -> Result<T, Error> {
        let port = agent.port.ok_or(Error::NoPort)?;
        if let Some(refusal) = self.forward_refusal.get() {
            return Err(refusal.clone());
        }
        let answer = self
            .api
            .get_via_port_forward(&agent.container, port, route, MAX_ANSWER_MIB)
            .await;
        match answer {
            Ok((200, body)) => serde_json::from_slice(&body).map_err(invalid_response),
            Ok((404, _)) => Err(Error::TooOld),
            Ok((_, body)) => Err(Error::other(String::from_utf8_lossy(&body).trim())),
            Err(refusal @ Error::Forbidden { .. }) => {
                Err(self.forward_refusal.get_or_init(|| refusal).clone())
            }
            Err(error) => Err(error),
        }
    }
}

/// Tries `via_port` first, since it only needs port-forward permission, and falls back to
/// `via_exec` on any error.
///
/// If exec is forbidden, the port-forward error is returned instead, unless the agent has no HTTP
/// port.
pub(crate) async fn port_forward_or_exec<T>(
    via_port: impl Future<Output = Result<T, Error>>,
    via_exec: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let port_error = match via_port.await {
        Ok(answer) => return Ok(answer),
        Err(error) => error,
    };
    match via_exec.await {
        Err(Error::Forbidden { .. }) if port_error != Error::NoPort => Err(port_error),
        answer => answer,
    }
}
