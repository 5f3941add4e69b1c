//! The agent's read-only HTTP server: metrics, health probes, the status page and its JSON.

pub(crate) mod probes;
mod query;
pub(crate) mod why;

use std::{
    collections::VecDeque,
    convert::Infallible,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::{JoinHandle, yield_now},
    time::{Instant, sleep, timeout},
};

use self::{
    query::parameter,
    why::{PassiveWhy, Why},
};
use super::named::named;
use super::{
    agent_status::AgentStatus,
    socket::{Caller, Command, Control},
};
use crate::{
    agent::{config::Config, errors::chain},
    topology::Prefix,
};

/// The most open connections. A new one evicts the oldest, so that idle clients cannot delay a probe.
const MAX_CONNECTIONS: usize = 128;
/// The most responses in memory at once for one port; further requests wait. Health probes and `/why` are exempt.
const MAX_ANSWERS: usize = 16;
/// The size limit of a request's line and headers, in bytes.
const MAX_REQUEST_BYTES: usize = 32 << 10;
/// How long a client of the `--metrics` port may take to send its request, so that idle clients do not hold up others.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client of the `--http` port may take to send its request. Through a port-forward, the request arrives one
/// round trip after the connection opens.
const LOCAL_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection may last. A request for `/why` gets [`why::TIMEOUT`] in addition.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time between attempts to bind a TCP port that another process has. The previous agent may still have the port,
/// because an agent closes its ports just after it has released its lock file.
const BIND_INTERVAL: Duration = Duration::from_millis(200);
/// How long binding may fail before that is logged.
const BIND_GRACE: Duration = Duration::from_secs(3);
/// Refused clients are logged at most once in this interval.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// The media type of OpenMetrics.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const JSON: &str = "application/json";
/// The response header with the node's name. Some JSON answers have no place for the name: an empty
/// array, or an object keyed by bridge.
const NODE_HEADER: &str = "neighsteer-node";

/// The status page. It loads data only from the port that serves it.
const PAGE: &str = include_str!("page.html");
/// The `Content-Security-Policy` of all responses.
const CONTENT_POLICY: &str =
    "default-src 'none'; connect-src 'self'; script-src 'unsafe-inline'; style-src 'unsafe-inline'";

/// Who can reach an HTTP port, which decides what it serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    /// The `--http` port, on loopback: every route, including those that show addresses and tenants' networks.
    Machine,
    /// The `--metrics` port: only `/metrics`, which shows no address or tenant's network.
    Network,
}

/// A response's status, media type and body.
type Answer = (StatusCode, &'static str, String);

/// Starts a listener task for each of `--http` and `--metrics` that is set. A task retries until
/// its port is free, and does not delay the agent's start.
pub(crate) fn start(config: &Config, why: PassiveWhy, control: &mut Control) {
    if let Some(address) = config.http {
        control.listen(|caller| {
            listen(
                address,
                Vec::new(),
                Port::new(Audience::Machine, caller, Why::new(config, why)),
            )
        });
    }
    if let Some(address) = config.metrics {
        let from = config.metrics_from.clone();
        control.listen(|caller| {
            listen(
                address,
                from,
                Port::new(Audience::Network, caller, Why::new(config, why)),
            )
        });
    }
}

async fn listen(address: SocketAddr, from: Vec<Prefix>, port: Arc<Port>) {
    let mut warned = false;
    let start = Instant::now();
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                tracing::info!(%address, "serving metrics and probes");
                return serve(listener, &from, port).await;
            }
            Err(error) if !warned && start.elapsed() >= BIND_GRACE => {
                warned = true;
                tracing::warn!(%address, %error, "cannot listen for metrics and probes (--http, --metrics); retrying");
            }
            Err(_) => {}
        }
        sleep(BIND_INTERVAL).await;
    }
}

async fn serve(listener: TcpListener, from: &[Prefix], port: Arc<Port>) {
    let mut connections = VecDeque::<JoinHandle<()>>::new();
    let mut next_log = Instant::now();
    loop {
        match listener.accept().await {
            // Close the connection without a response, before it can evict another.
            Ok((_, client)) if !is_served(client.ip(), from) => {
                if Instant::now() >= next_log {
                    next_log = Instant::now() + LOG_INTERVAL;
                    tracing::warn!(client = %client.ip(), "refused a metrics client that is not in --metrics-from");
                }
            }
            Ok((stream, _)) => {
                connections.retain(|connection| !connection.is_finished());
                if connections.len() >= MAX_CONNECTIONS
                    && let Some(oldest) = connections.pop_front()
                {
                    oldest.abort();
                }
                connections.push_back(tokio::spawn(Arc::clone(&port).serve_client(stream)));
                // Serve this connection before newer ones evict it.
                yield_now().await;
            }
            Err(error) => {
                tracing::warn!(%error, "HTTP port refused a client");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// What the connections of one HTTP port share: its audience, the channel to the event loop, and concurrency limits.
struct Port {
    audience: Audience,
    caller: Caller,
    slots: Arc<Semaphore>,
    /// Lets only one `/neighbors` response be built at a time, because it is large.
    neighbors_lock: Semaphore,
    why: Why,
}

impl Port {
    fn new(audience: Audience, caller: Caller, why: Why) -> Arc<Self> {
        Arc::new(Self {
            audience,
            caller,
            slots: Arc::new(Semaphore::new(MAX_ANSWERS)),
            neighbors_lock: Semaphore::new(1),
            why,
        })
    }

    async fn node_name(&self) -> Option<header::HeaderValue> {
        let answer = self.caller.call(Command::NodeName).await.ok()?;
        answer.get("node")?.as_str()?.parse().ok()
    }

    async fn serve_client(self: Arc<Self>, stream: TcpStream) {
        // Holds this request's permit of `slots` until the response has been sent.
        let slot = OnceLock::new();
        let is_why = AtomicBool::new(false);
        let service = service_fn(|request: Request<Incoming>| {
            let port = &self;
            let slot = &slot;
            let is_why = &is_why;
            async move {
                let path = request.uri().path();
                let is_local = port.audience == Audience::Machine;
                is_why.store(is_local && path == "/why", Ordering::Relaxed);
                // A request for `/why` waits for its turn without a slot, and its answer is short.
                if !["/healthz", "/readyz", "/why"].contains(&path) {
                    drop(slot.set(Arc::clone(&port.slots).acquire_owned().await));
                }
                let _lock = match path {
                    "/neighbors" => Some(port.neighbors_lock.acquire().await),
                    _ => None,
                };
                let answer = answer(&request, port).await;
                let is_json = answer.1 == JSON;
                let mut response = response(answer);
                if is_json && let Some(name) = port.node_name().await {
                    response.headers_mut().insert(NODE_HEADER, name);
                }
                Ok::<_, Infallible>(response)
            }
        });

        let request_timeout = match self.audience {
            Audience::Machine => LOCAL_REQUEST_TIMEOUT,
            Audience::Network => REQUEST_TIMEOUT,
        };
        let connection = http1::Builder::new()
            .keep_alive(false)
            .max_buf_size(MAX_REQUEST_BYTES)
            .timer(TokioTimer::new())
            .header_read_timeout(request_timeout)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let mut ended = timeout(TIMEOUT, &mut connection).await;
        if ended.is_err() && is_why.load(Ordering::Relaxed) {
            ended = timeout(why::TIMEOUT, &mut connection).await;
        }
        if let Ok(Err(error)) = ended {
            tracing::debug!(%error, "HTTP client left without an answer");
        }
    }
}

/// Whether `client` is in one of the networks `from`. An empty list allows every client.
fn is_served(client: IpAddr, from: &[Prefix]) -> bool {
    // An IPv6 socket reports IPv4 clients by their mapped address.
    let client = client.to_canonical();
    from.is_empty() || from.iter().any(|network| network.contains(client))
}

fn response((status, media_type, text): Answer) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        header::HeaderValue::from_static(media_type),
    );
    let policy = header::HeaderValue::from_static(CONTENT_POLICY);
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

async fn answer<B>(request: &Request<B>, port: &Port) -> Answer {
    let audience = port.audience;
    let caller = &port.caller;
    let query = request.uri().query();
    let plain = |status, text: &str| (status, "text/plain; charset=utf-8", format!("{text}\n"));
    let is_public = audience == Audience::Network;
    if !is_public && !is_local_host_header(request.headers().get(header::HOST)) {
        return plain(StatusCode::FORBIDDEN, "use an IP address or localhost");
    }
    if request.method() != Method::GET {
        return plain(StatusCode::METHOD_NOT_ALLOWED, "only GET is allowed");
    }

    let command = match request.uri().path() {
        path if is_public && path != "/metrics" => {
            return plain(StatusCode::NOT_FOUND, "try /metrics");
        }
        "/" => return (StatusCode::OK, "text/html; charset=utf-8", PAGE.to_owned()),
        "/metrics" => Command::Metrics,
        "/healthz" => {
            return if caller.is_alive().await {
                plain(StatusCode::OK, "ok")
            } else {
                plain(StatusCode::SERVICE_UNAVAILABLE, "the agent is busy")
            };
        }
        "/readyz" | "/status" => Command::Status,
        "/neighbors" => Command::Neighbours,
        "/incidents" => Command::Incidents,
        "/rates" => Command::Rates,
        "/why" => {
            return match port.why.answer(query).await {
                Ok(report) => {
                    let node = port
                        .caller
                        .call(Command::NodeName)
                        .await
                        .unwrap_or_default();
                    let node = node.get("node").and_then(Value::as_str).unwrap_or_default();
                    (
                        StatusCode::OK,
                        JSON,
                        named(Command::NodeName, report, node).to_string(),
                    )
                }
                Err(error) => plain(StatusCode::UNPROCESSABLE_ENTITY, &chain(&*error)),
            };
        }
        _ => {
            return plain(
                StatusCode::NOT_FOUND,
                "try /, /metrics, /healthz, /readyz, /status, /neighbors, /incidents, /rates or /why",
            );
        }
    };

    let value = match caller.call(command).await {
        Ok(value) => value,
        Err(error) => {
            return plain(StatusCode::SERVICE_UNAVAILABLE, &chain(&*error));
        }
    };
    match (request.uri().path(), value) {
        ("/metrics", Value::String(text)) => (StatusCode::OK, OPENMETRICS, text),
        ("/readyz", status) => {
            match AgentStatus::deserialize(status).map(|status| status.not_ready()) {
                Ok(None) => plain(StatusCode::OK, "ok"),
                Ok(Some(reason)) => plain(StatusCode::SERVICE_UNAVAILABLE, &reason),
                Err(error) => plain(
                    StatusCode::SERVICE_UNAVAILABLE,
                    &format!("the status cannot be read: {error}"),
                ),
            }
        }
        ("/neighbors", Value::Array(mut all)) if let Some(only) = parameter(query, "only") => {
            all.retain(|neighbor| has_address_or_mac(neighbor, &only));
            (StatusCode::OK, JSON, Value::Array(all).to_string())
        }
        (_, value) => (StatusCode::OK, JSON, value.to_string()),
    }
}

/// Whether `wanted` is the neighbour's IP, its MAC in the source router's binding, or a MAC that has claimed the IP.
fn has_address_or_mac(neighbor: &Value, wanted: &str) -> bool {
    let claims = neighbor.get("claims").and_then(Value::as_array);
    let macs = claims.into_iter().flatten().map(|claim| claim.get("mac"));
    let mut values = macs.chain([neighbor.get("address"), neighbor.get("source")]);
    values.any(|value| value.and_then(Value::as_str) == Some(wanted))
}

/// Whether the `Host` header is absent, an IP address or `localhost`. This prevents DNS rebinding:
/// a web page whose name resolves to 127.0.0.1 could otherwise read the responses in a local
/// browser.
fn is_local_host_header(host: Option<&header::HeaderValue>) -> bool {
    let Some(host) = host.and_then(|host| host.to_str().ok()) else {
        return host.is_none();
    };
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name == "localhost" || address.parse::<std::net::IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_for_an_address_or_localhost_are_answered() {
        let accepts = |host: &'static str| {
            is_local_host_header(Some(&header::HeaderValue::from_static(host)))
        };
        assert!(
            [
                "127.0.0.1:9477",
                "127.0.0.1",
                "localhost:80",
                "[::1]:9477",
                "[::1]"
            ]
            .into_iter()
            .all(accepts)
        );
        assert!(
            !["evil.example", "evil.example:9477", ""]
                .into_iter()
                .any(accepts)
        );
        assert!(is_local_host_header(None));
    }

    #[test]
    fn clients_are_served_from_the_networks_that_were_named_or_from_all() {
        let networks: Vec<Prefix> = ["10.0.0.0/8", "fd00::7"]
            .map(|prefix| prefix.parse().unwrap())
            .into();
        let accepts = |client: &str, from| is_served(client.parse().unwrap(), from);
        for client in ["10.1.2.3", "::ffff:10.1.2.3", "fd00::7"] {
            assert!(accepts(client, &networks), "{client}");
        }
        for client in ["11.0.0.1", "::ffff:11.0.0.1", "fd00::8", "127.0.0.1"] {
            assert!(!accepts(client, &networks), "{client}");
            assert!(accepts(client, &[]), "{client}");
        }
    }
}
