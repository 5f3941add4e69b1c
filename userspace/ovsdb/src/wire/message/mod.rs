//! Parses and writes JSON-RPC 1.0 requests, replies and notifications (RFC 7047, 4).

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize, de::Error as _};
use serde_json::value::RawValue;

use crate::wire::outcome::ServerError;

/// A message from the server. Its JSON parts are slices of the received frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incoming {
    /// The reply to one of our requests.
    Reply {
        /// The request's ID.
        id: u64,
        /// The result as JSON, or the server's error.
        result: Result<Bytes, ServerError>,
    },
    /// A request from the server, to be answered with the same id.
    Request {
        /// The request's ID, as JSON.
        id: Bytes,
        /// The JSON-RPC method.
        method: String,
        /// The params, as JSON.
        params: Bytes,
    },
    /// A notification, which needs no reply.
    Notification {
        /// The JSON-RPC method, such as `update3`.
        method: String,
        /// The params, as JSON.
        params: Bytes,
    },
}

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    id: Option<&'a RawValue>,
    #[serde(borrow)]
    method: Option<Cow<'a, str>>,
    #[serde(borrow)]
    params: Option<&'a RawValue>,
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum RawError {
    Object {
        error: String,
        details: Option<String>,
    },
    Text(String),
}

/// Parses an `<error>`, falling back to the raw JSON as the message if the format isn't recognised.
fn server_error(raw: &RawValue) -> ServerError {
    match serde_json::from_str(raw.get()) {
        Ok(RawError::Object { error, details }) => ServerError::new(error, details),
        Ok(RawError::Text(error)) => ServerError::new(error, None),
        Err(_) => ServerError::new(raw.get().to_owned(), None),
    }
}

impl Incoming {
    /// Parses one framed message.
    ///
    /// # Errors
    /// Fails if `frame` is not a JSON-RPC message.
    pub fn parse(frame: &Bytes) -> Result<Self, serde_json::Error> {
        let envelope: Envelope<'_> = serde_json::from_slice(frame)?;
        let raw_bytes = |raw: Option<&RawValue>| {
            raw.map_or(Bytes::from_static(b"null"), |raw| {
                frame.slice_ref(raw.get().as_bytes())
            })
        };
        if let Some(method) = envelope.method {
            let method = method.into_owned();
            let params = raw_bytes(envelope.params);
            return Ok(match envelope.id {
                None => Self::Notification { method, params },
                Some(id) => Self::Request {
                    id: raw_bytes(Some(id)),
                    method,
                    params,
                },
            });
        }
        let id = envelope.id.and_then(|id| id.get().parse().ok());
        let Some(id) = id else {
            return Err(serde_json::Error::custom(
                "the message is neither a request nor a reply",
            ));
        };
        let result = match envelope.error {
            Some(error) => Err(server_error(error)),
            None => Ok(raw_bytes(envelope.result)),
        };
        Ok(Self::Reply { id, result })
    }
}

/// Appends a request. `params` must already be serialised as JSON.
pub(crate) fn write_request(output: &mut BytesMut, id: u64, method: &str, params: &[u8]) {
    let head = format!(r#"{{"id":{id},"method":"{method}","params":"#);
    write_parts(output, &[head.as_bytes(), params, b"}"]);
}

/// Appends a reply. `id` and `result` must already be serialised as JSON.
pub(crate) fn write_reply(output: &mut BytesMut, id: &[u8], result: &[u8]) {
    let parts = [
        br#"{"error":null,"id":"#,
        id,
        br#","result":"#,
        result,
        b"}",
    ];
    write_parts(output, &parts);
}

/// Appends an "unknown method" error reply. `id` must already be serialised as JSON.
pub(crate) fn write_refusal(output: &mut BytesMut, id: &[u8]) {
    let head = br#"{"error":"unknown method","id":"#;
    write_parts(output, &[head, id, br#","result":null}"#]);
}

fn write_parts(output: &mut BytesMut, parts: &[&[u8]]) {
    for part in parts {
        output.extend_from_slice(part);
    }
}

/// Serialises the params of a request. NaN and infinite reals become `null`, which the server
/// refuses.
pub(crate) fn serialise_params<T: Serialize>(params: &T) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(256);
    if let Err(error) = serde_json::to_writer(&mut buffer, params) {
        // Only a map with non-string keys can fail, and no request has one.
        tracing::error!(%error, "cannot serialise a request");
    }
    buffer
}

#[cfg(test)]
mod tests;
