//! A minimal HTTP/1.1 server, which lets a test truncate a response at any point.

use std::{collections::BTreeMap, io};

use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};

/// What to do with the connection after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connection {
    KeepAlive,
    Close,
}

/// A parsed HTTP request.
#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) query: String,
    /// The headers, keyed by lower-case name.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
}

impl Request {
    /// Reads the next request. Returns `None` if the client has disconnected.
    pub(super) async fn read<S: AsyncRead + Unpin>(
        stream: &mut BufReader<S>,
    ) -> io::Result<Option<Self>> {
        let Some(request_line) = next_line(stream).await? else {
            return Ok(None);
        };
        let mut words = request_line.split(' ');
        let method = words.next().unwrap_or_default().to_owned();
        let target = words.next().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Self {
            method,
            path: path.to_owned(),
            query: query.to_owned(),
            ..Self::default()
        };

        while let Some(line) = next_line(stream).await? {
            let Some((name, value)) = line.split_once(':') else {
                // An empty line ends the headers.
                break;
            };
            let value = value.trim().to_owned();
            request.headers.insert(name.to_ascii_lowercase(), value);
        }

        let length = request
            .headers
            .get("content-length")
            .and_then(|length| length.parse().ok());
        request.body.resize(length.unwrap_or(0), 0);
        stream.read_exact(&mut request.body).await?;
        Ok(Some(request))
    }

    /// Returns a query parameter. Only slashes are decoded, since clients escape nothing else here.
    pub(super) fn parameter(&self, name: &str) -> Option<String> {
        let (_, value) = self
            .query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .find(|(key, _)| *key == name)?;
        Some(value.replace("%2F", "/").replace("%2f", "/"))
    }
}

async fn next_line<S: AsyncRead + Unpin>(stream: &mut BufReader<S>) -> io::Result<Option<String>> {
    let mut line = String::new();
    let length = stream.read_line(&mut line).await?;
    Ok((length > 0).then(|| line.trim_end().to_owned()))
}

/// Sends the status line and headers. Without `length`, the body is chunked.
pub(super) async fn send_head<S: AsyncWrite + Unpin>(
    stream: &mut S,
    status: u16,
    length: Option<usize>,
) -> io::Result<()> {
    let framing_header = match length {
        Some(length) => format!("content-length: {length}"),
        None => "transfer-encoding: chunked".to_owned(),
    };
    let head = format!(
        "HTTP/1.1 {status} x\r\ncontent-type: application/json\r\n{framing_header}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    stream.flush().await
}

/// Sends one chunk. An empty chunk ends the body.
pub(super) async fn send_chunk<S: AsyncWrite + Unpin>(
    stream: &mut S,
    bytes: &[u8],
) -> io::Result<()> {
    let size = format!("{:x}\r\n", bytes.len());
    stream.write_all(size.as_bytes()).await?;
    stream.write_all(bytes).await?;
    stream.write_all(b"\r\n").await?;
    stream.flush().await
}

pub(super) async fn send_json<S: AsyncWrite + Unpin>(
    stream: &mut S,
    status: u16,
    body: &Value,
) -> io::Result<Connection> {
    let body = body.to_string();
    send_head(stream, status, Some(body.len())).await?;
    stream.write_all(body.as_bytes()).await?;
    stream.flush().await?;
    Ok(Connection::KeepAlive)
}

/// Waits until the client disconnects.
pub(super) async fn wait_for_disconnect<S: AsyncRead + Unpin>(
    stream: &mut S,
) -> io::Result<Connection> {
    let mut byte = [0];
    while stream.read(&mut byte).await? > 0 {}
    Ok(Connection::Close)
}

pub(super) async fn send_error<S: AsyncWrite + Unpin>(
    stream: &mut S,
    code: u16,
    message: &str,
) -> io::Result<Connection> {
    let status = json!({"kind": "Status", "status": "Failure", "message": message, "code": code});
    send_json(stream, code, &status).await
}
