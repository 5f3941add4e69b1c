//! Sends requests to an API server and streams the responses, enforcing timeouts and size limits.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use kube::{
    Client,
    api::{ListParams, WatchParams},
    client::Body,
    core::{Request, Status},
};
use serde_json::Value;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use super::{access::ClientFactory, error::RequestError, timeouts::ApiTimeouts};

const MIB: usize = 1024 * 1024;
/// The maximum list response size in bytes, enough for about 10,000 of the largest Node objects.
const MAX_LIST_LEN: usize = 128 * MIB;
/// The maximum watch event size in bytes. etcd limits objects to 1.5 MiB.
const MAX_EVENT_LEN: usize = 16 * MIB;
/// The maximum error response size in bytes.
const MAX_STATUS_LEN: usize = 64 * 1024;

/// Caps the number of threads creating clients. If a credential plugin hangs, every attempt leaks a
/// thread.
static CLIENT_THREADS: Semaphore = Semaphore::const_new(32);

const TRUNCATED_RESPONSE: &str = "the response from the API server was truncated";

/// An API client and its timeouts.
#[derive(Clone)]
pub(super) struct ApiClient {
    pub(super) client: Client,
    pub(super) timeouts: ApiTimeouts,
}

/// A streaming response body.
pub(super) struct ResponseBody {
    body: Body,
    buffer: BytesMut,
    /// How many bytes of `buffer` have already been searched for a newline.
    searched: usize,
    /// The longest pause allowed between two chunks of the body.
    read_timeout: Duration,
}

impl ApiClient {
    /// Creates a client from the current content of the kubeconfig or service account.
    pub(super) async fn connect(
        client_factory: &ClientFactory,
        timeouts: ApiTimeouts,
    ) -> Result<Self, RequestError> {
        let client_factory = client_factory.clone();
        let create_client = async {
            let permit = CLIENT_THREADS.acquire().await;
            spawn_blocking(move || {
                // The thread holds the permit until it finishes, even after a timeout.
                let _permit = permit;
                client_factory.client()
            })
            .await
        };
        let creation_error = |error: &(dyn std::error::Error + 'static)| {
            RequestError::transport("cannot create an API client", error)
        };
        let plugin_timeout = timeouts.list_or_credential_plugin;
        let client = timeout(plugin_timeout, create_client)
            .await
            .map_err(|_| {
                RequestError::timed_out("the kubeconfig's credential plugin", plugin_timeout)
            })?
            .map_err(|join_error| creation_error(&join_error))?
            .map_err(|config_error| creation_error(&config_error))?;
        Ok(Self { client, timeouts })
    }

    /// Creates an object.
    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<(), RequestError> {
        let request = http::Request::post(path)
            .header("content-type", "application/json")
            .body(object.to_string().into_bytes());
        let body = self
            .send(request.map_err(RequestError::invalid_response)?)
            .await?;
        // The response repeats the created object, which we discard.
        body.read_to_end(MAX_EVENT_LEN).await?;
        Ok(())
    }

    /// Fetches a list, or one page of a list.
    pub(super) async fn list(
        &self,
        path: &str,
        params: &ListParams,
    ) -> Result<Bytes, RequestError> {
        let request = Request::new(path)
            .list(params)
            .map_err(RequestError::invalid_response)?;
        self.send(request).await?.read_to_end(MAX_LIST_LEN).await
    }

    /// Starts a watch from the given `resourceVersion`, with a server-side timeout of `seconds`.
    pub(super) async fn watch(
        &self,
        path: &str,
        version: &str,
        seconds: u32,
    ) -> Result<ResponseBody, RequestError> {
        let params = WatchParams::default().timeout(seconds);
        let request = Request::new(path).watch(&params, version);
        let mut body = self
            .send(request.map_err(RequestError::invalid_response)?)
            .await?;
        // A watch may be idle until the server ends it, so extend the read timeout.
        body.read_timeout += Duration::from_secs(seconds.into());
        Ok(body)
    }

    async fn send(&self, request: http::Request<Vec<u8>>) -> Result<ResponseBody, RequestError> {
        let response_timeout = self.timeouts.response_start;
        let response = timeout(response_timeout, self.client.send(request.map(Body::from)))
            .await
            .map_err(|_| RequestError::idle_timeout(response_timeout))?
            .map_err(|error| RequestError::transport("the API server does not answer", &error))?;

        let status = response.status();
        let retry_after = response
            .headers()
            .get("retry-after")
            .and_then(|seconds| seconds.to_str().ok()?.parse().ok());
        let body = ResponseBody {
            body: response.into_body(),
            buffer: BytesMut::new(),
            searched: 0,
            read_timeout: self.timeouts.body_stall,
        };
        if status.is_success() {
            return Ok(body);
        }

        // The server's message is optional: a failure to read it is ignored.
        let bytes = body.read_to_end(MAX_STATUS_LEN).await.unwrap_or_default();
        let message = match serde_json::from_slice::<Status>(&bytes) {
            Ok(details) => details.message,
            Err(_) => status.canonical_reason().unwrap_or_default().to_owned(),
        };
        Err(RequestError::Refused {
            status: status.as_u16(),
            message,
            retry_after: retry_after.map(Duration::from_secs),
        })
    }
}

impl ResponseBody {
    /// Reads the next line, excluding the newline. Returns `None` at the end of the body.
    pub(super) async fn next_line(&mut self) -> Result<Option<Bytes>, RequestError> {
        loop {
            let unsearched = self.buffer.get(self.searched..).unwrap_or_default();
            if let Some(end) = unsearched.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(self.searched + end).freeze();
                self.buffer.advance(1);
                self.searched = 0;
                return Ok(Some(line));
            }
            self.searched = self.buffer.len();
            if !self.read_chunk(MAX_EVENT_LEN).await? {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(RequestError::Transport(TRUNCATED_RESPONSE.to_owned()))
                };
            }
        }
    }

    async fn read_to_end(mut self, max: usize) -> Result<Bytes, RequestError> {
        while self.read_chunk(max).await? {}
        Ok(self.buffer.freeze())
    }

    /// Appends the next chunk to the buffer, failing if it grows beyond `max` bytes. Returns
    /// `false` at the end of the body.
    async fn read_chunk(&mut self, max: usize) -> Result<bool, RequestError> {
        let frame = timeout(self.read_timeout, self.body.frame())
            .await
            .map_err(|_| RequestError::idle_timeout(self.read_timeout))?;
        let Some(frame) = frame else {
            return Ok(false);
        };
        let frame = frame.map_err(|error| RequestError::transport(TRUNCATED_RESPONSE, &error))?;
        // Trailers are ignored.
        self.buffer
            .extend_from_slice(&frame.into_data().unwrap_or_default());
        if self.buffer.len() > max {
            let max_mib = max / MIB;
            return Err(RequestError::invalid_response(format!(
                "it is longer than {max_mib} MiB"
            )));
        }
        Ok(true)
    }
}
