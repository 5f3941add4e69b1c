//! Request handling for the mock API server. Serves lists and watches on a single connection,
//! applying any faults that the test has injected.

use std::{io, time::Duration};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    time::{Instant, sleep, sleep_until},
};

use super::{
    http::{Connection, Request, send_chunk, send_head, send_json, wait_for_disconnect},
    state::{Fault, RecordedRequest, Shared, State, Verb},
    store::{EGRESS_IPS, EVENTS, NODES, Page, UPLINK_STATES},
};

/// The status recorded for a request that gets no response.
const NO_RESPONSE: u16 = 0;
/// The empty chunk that ends a chunked response.
const END_OF_BODY: &[u8] = b"";
const DEFAULT_WATCH_TIMEOUT_SECS: u64 = 1800;

/// Serves a client until it disconnects, or until the test cuts all connections.
pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(stream: S, shared: &Shared) {
    let disconnects_at_start = shared.state().forced_disconnects;
    let _guard = CounterGuard::new(shared, |state| &mut state.connections);
    let mut changes = shared.changes.subscribe();
    // Completes when the test calls `ApiServer::drop_connections`.
    let connections_dropped = async {
        while shared.state().forced_disconnects == disconnects_at_start {
            if changes.changed().await.is_err() {
                break;
            }
        }
    };
    let mut stream = BufReader::new(stream);
    let request_loop = async {
        while let Some(request) = Request::read(&mut stream).await? {
            if answer(&request, stream.get_mut(), shared).await? == Connection::Close {
                break;
            }
        }
        io::Result::Ok(())
    };
    tokio::select! {
        // Drop the stream abruptly, without a graceful shutdown.
        () = connections_dropped => {}
        _ = request_loop => {}
    }
}

/// Increments a counter in the server state and decrements it again on drop.
struct CounterGuard<'a> {
    shared: &'a Shared,
    counter: fn(&mut State) -> &mut usize,
}

impl<'a> CounterGuard<'a> {
    fn new(shared: &'a Shared, counter: fn(&mut State) -> &mut usize) -> Self {
        *counter(&mut shared.state()) += 1;
        Self { shared, counter }
    }
}

impl Drop for CounterGuard<'_> {
    fn drop(&mut self) {
        *(self.counter)(&mut self.shared.state()) -= 1;
    }
}

/// Responds to one request. Returns whether the connection stays open.
async fn answer<S: AsyncRead + AsyncWrite + Unpin>(
    request: &Request,
    stream: &mut S,
    shared: &Shared,
) -> io::Result<Connection> {
    // A mock cluster, if the test has set one, handles every request instead of the store.
    let cluster = shared.state().cluster.clone();
    if let Some(cluster) = cluster {
        let expected_authorization = format!("Bearer {}", shared.state().token);
        return if request.headers.get("authorization") == Some(&expected_authorization) {
            cluster.answer(request, stream).await
        } else {
            send_json(stream, 401, &error_status(401)).await
        };
    }
    if request.method == "POST" && request.path == EVENTS {
        let event = serde_json::from_slice(&request.body)?;
        shared.state().events.push(event);
        return send_json(stream, 201, &json!({})).await;
    }
    // Objects that clients create themselves are kept apart from the watchable store.
    let response = shared.state().objects.answer(request);
    if let Some((status, body)) = response {
        return send_json(stream, status, &body).await;
    }

    let verb = match request.parameter("watch").as_deref() {
        Some("true" | "1") => Verb::Watch,
        _ => Verb::List,
    };

    let (fault, status) = {
        let mut state = shared.state();
        let fault = take_fault(&mut state, &request.path, verb);
        let status = response_status(&state, request, fault.as_ref());
        state.recorded.push(RecordedRequest {
            method: request.method.clone(),
            path: request.path.clone(),
            query: request.query.clone(),
            status,
        });
        (fault, status)
    };

    match (status, fault) {
        (NO_RESPONSE, Some(Fault::Silence)) => wait_for_disconnect(stream).await,
        (NO_RESPONSE, _) => Ok(Connection::Close),
        (200, fault) if verb == Verb::Watch => watch(request, stream, shared, fault).await,
        (200, fault) => list(request, stream, shared, fault).await,
        (_, Some(Fault::RetryAfter(seconds))) => {
            let head = "HTTP/1.1 503 x\r\ncontent-length: 0\r\nretry-after:";
            let response = format!("{head} {seconds}\r\n\r\n");
            stream.write_all(response.as_bytes()).await?;
            stream.flush().await?;
            Ok(Connection::KeepAlive)
        }
        (status, _) => send_json(stream, status, &error_status(status)).await,
    }
}

/// Removes and returns the first fault that the test injected for this path and verb.
fn take_fault(state: &mut State, path: &str, verb: Verb) -> Option<Fault> {
    let position = state
        .faults
        .iter()
        .position(|(fault_path, fault_verb, _)| *fault_path == path && *fault_verb == verb)?;
    let (_, _, fault) = state.faults.remove(position);
    Some(fault)
}

/// Chooses the HTTP status for a list or watch request.
fn response_status(state: &State, request: &Request, fault: Option<&Fault>) -> u16 {
    let authorization = request.headers.get("authorization");
    if authorization != Some(&format!("Bearer {}", state.token)) {
        return 401;
    }
    if request.method != "GET" {
        return 405;
    }
    let is_known_path = [NODES, UPLINK_STATES, EGRESS_IPS].contains(&request.path.as_str());
    if !is_known_path || !state.store.serves(&request.path) {
        return 404;
    }
    match fault {
        Some(Fault::Status(status)) => *status,
        Some(Fault::RetryAfter(_)) => 503,
        Some(Fault::Close | Fault::Silence) => NO_RESPONSE,
        _ => 200,
    }
}

/// Responds to a list request with one page of objects.
async fn list<S: AsyncRead + AsyncWrite + Unpin>(
    request: &Request,
    stream: &mut S,
    shared: &Shared,
    fault: Option<Fault>,
) -> io::Result<Connection> {
    let limit = request
        .parameter("limit")
        .and_then(|limit| limit.parse().ok());
    let continue_token = request.parameter("continue");
    let page = shared
        .state()
        .store
        .page(&request.path, limit, continue_token.as_deref());
    let (status, mut body) = match page {
        Page::Found(list) => (200, list),
        Page::Expired => (410, error_status(410)),
    };
    if let Some(selector) = request.parameter("fieldSelector")
        && let Some(name) = selector.strip_prefix("metadata.name%3D")
        && let Some(items) = body["items"].as_array_mut()
    {
        items.retain(|item| item["metadata"]["name"] == name);
    }
    if fault == Some(Fault::Empty) {
        // Send no items and no token for a next page.
        body["items"] = Value::Null;
        body["metadata"]["continue"] = Value::Null;
        if let Some(metadata) = body["metadata"].as_object_mut() {
            metadata.remove("continue");
        }
    }

    let body = match &fault {
        Some(Fault::Body(body)) => body.clone(),
        _ => body.to_string(),
    };
    let body = body.as_bytes();
    send_head(stream, status, Some(body.len())).await?;
    match fault {
        Some(Fault::Truncate) => {
            stream.write_all(&body[..body.len() / 2]).await?;
            stream.flush().await?;
            return Ok(Connection::Close);
        }
        Some(Fault::Trickle(size)) => {
            for piece in body.chunks(size) {
                stream.write_all(piece).await?;
                stream.flush().await?;
                // Without a pause, the kernel would coalesce the pieces.
                sleep(Duration::from_millis(1)).await;
            }
        }
        _ => stream.write_all(body).await?,
    }
    stream.flush().await?;
    Ok(Connection::KeepAlive)
}

/// Streams events until the watch times out or expires, or the client disconnects.
async fn watch<S: AsyncRead + AsyncWrite + Unpin>(
    request: &Request,
    stream: &mut S,
    shared: &Shared,
    fault: Option<Fault>,
) -> io::Result<Connection> {
    let numeric_parameter = |name| {
        request
            .parameter(name)
            .and_then(|value| value.parse::<u64>().ok())
    };
    let mut version = numeric_parameter("resourceVersion").unwrap_or(0);
    let timeout_seconds = numeric_parameter("timeoutSeconds").unwrap_or(DEFAULT_WATCH_TIMEOUT_SECS);
    let deadline = Instant::now() + Duration::from_secs(timeout_seconds);
    let wants_bookmarks = request.parameter("allowWatchBookmarks").as_deref() == Some("true");
    let mut changes = shared.changes.subscribe();
    let mut next_bookmark = shared.state().store.bookmark_count();

    // A response without a content length is chunked.
    send_head(stream, 200, None).await?;
    let _guard = CounterGuard::new(shared, |state| &mut state.watches);
    if fault == Some(Fault::SilentWatch) {
        return wait_for_disconnect(stream).await;
    }
    if let Some(Fault::Body(line)) = &fault {
        send_chunk(stream, format!("{line}\n").as_bytes()).await?;
    }
    loop {
        // Mark all changes so far as seen, so that only a later one wakes the `select!` below.
        changes.borrow_and_update();
        let (events, is_served) = {
            let state = shared.state();
            let mut events = state.store.events_since(&request.path, version);
            if state.store.is_compacted(version) {
                events = vec![(
                    version,
                    json!({"type": "ERROR", "object": error_status(410)}),
                )];
            }
            while wants_bookmarks && next_bookmark < state.store.bookmark_count() {
                events.push(state.store.bookmark_event(next_bookmark, &request.path));
                next_bookmark += 1;
            }
            (events, state.store.serves(&request.path))
        };

        for (event_version, event) in events {
            let line = format!("{event}\n");
            let line = line.as_bytes();
            match fault {
                Some(Fault::Truncate) => {
                    send_chunk(stream, &line[..line.len() / 2]).await?;
                    return Ok(Connection::Close);
                }
                Some(Fault::Trickle(size)) => {
                    for piece in line.chunks(size) {
                        send_chunk(stream, piece).await?;
                        // Without a pause, the kernel would coalesce the pieces.
                        sleep(Duration::from_millis(1)).await;
                    }
                }
                _ => send_chunk(stream, line).await?,
            }
            version = version.max(event_version);
            if event["type"] == "ERROR" {
                send_chunk(stream, END_OF_BODY).await?;
                return Ok(Connection::KeepAlive);
            }
        }
        // End the watch if the server no longer offers this resource.
        if !is_served {
            send_chunk(stream, END_OF_BODY).await?;
            return Ok(Connection::KeepAlive);
        }

        let mut byte = [0];
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return Ok(Connection::Close);
            },
            () = sleep_until(deadline) => {
                send_chunk(stream, END_OF_BODY).await?;
                return Ok(Connection::KeepAlive);
            }
            // A client sends nothing during a watch, so the read returns only on disconnect.
            _ = stream.read(&mut byte) => return Ok(Connection::Close),
        }
    }
}

/// Builds the Kubernetes `Status` object for an HTTP error code.
fn error_status(code: u16) -> Value {
    let (reason, message) = match code {
        401 => ("Unauthorized", "Unauthorized"),
        403 => (
            "Forbidden",
            "forbidden: the user cannot list this at the cluster scope",
        ),
        404 => (
            "NotFound",
            "the server could not find the requested resource",
        ),
        410 => ("Expired", "too old resource version"),
        429 => (
            "TooManyRequests",
            "the server has received too many requests",
        ),
        _ => ("InternalError", "an error on the server"),
    };
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": message, "reason": reason, "code": code,
    })
}
