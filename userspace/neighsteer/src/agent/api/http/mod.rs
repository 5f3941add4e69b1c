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
use neighsteer_ovn::model::prefix::Prefix;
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
    why::{PassiveWhy, WhyHandler},
};
use super::{
    agent_status::{AgentStatus, listen_errors},
    named::with_node_field,
    socket::{Caller, Command, Control},
};
use crate::agent::{config::Config, errors::format_error_chain};

/// Maximum number of open connections. At the limit the oldest is evicted, so idle clients can't
/// delay a health probe.
const MAX_CONNECTIONS: usize = 128;
/// Maximum number of responses held in memory per port. Additional requests wait, except for health
/// probes and `/why`.
const MAX_RESPONSES: usize = 16;
/// Maximum combined size of the request line and headers, in bytes.
const MAX_REQUEST_BYTES: usize = 32 << 10;
/// Request read timeout on the `--metrics` port, which stops idle clients from holding up others.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Request read timeout on the `--http` port. This is longer because a port-forwarded request
/// arrives one round trip after the connection opens.
const LOCAL_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum connection lifetime. Extended by [`why::TIMEOUT`] for `/why` requests.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Retry interval when the TCP port is in use. The previous agent may still hold it, because agents
/// release their lock file just before closing their ports.
const BIND_INTERVAL: Duration = Duration::from_millis(200);
/// How long to retry binding before logging a warning.
const BIND_GRACE: Duration = Duration::from_secs(3);
/// Minimum interval between log messages about rejected clients.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// The OpenMetrics media type.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const JSON: &str = "application/json";
/// Response header carrying the node name. Some JSON bodies, such as empty arrays and objects keyed
/// by bridge, have nowhere to put it.
const NODE_HEADER: &str = "neighsteer-node";

/// The status page. It loads data only from the port that serves it.
const PAGE: &str = include_str!("page.html");
/// The `Content-Security-Policy` sent with every response.
const CONTENT_POLICY: &str =
    "default-src 'none'; connect-src 'self'; script-src 'unsafe-inline'; style-src 'unsafe-inline'";

/// How widely an HTTP port is exposed, which determines the routes it serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    /// The loopback `--http` port. Serves every route, including those that reveal addresses and
    /// tenant networks.
    Loopback,
    /// The `--metrics` port. Serves only `/metrics`, which doesn't reveal addresses or tenant
    /// networks.
    Network,
}

/// The parts of an HTTP response that depend on the route.
struct Reply {
    status: StatusCode,
    media_type: &'static str,
    body: String,
}

impl Reply {
    const fn ok(media_type: &'static str, body: String) -> Self {
        Self {
            status: StatusCode::OK,
            media_type,
            body,
        }
    }

    /// Builds a reply that consists of one line of plain text.
    fn plain(status: StatusCode, line: &str) -> Self {
        Self {
            status,
            media_type: "text/plain; charset=utf-8",
            body: format!("{line}\n"),
        }
    }
}

/// Spawns listener tasks for `--http` and `--metrics`, if set. Each task retries in the background
/// until its port is free, so startup is never delayed.
pub(crate) fn start(config: &Config, why: PassiveWhy, control: &mut Control) {
    if let Some(address) = config.http {
        let allow_all_clients = Vec::new();
        control.listen(|caller| {
            listen(
                address,
                allow_all_clients,
                Server::new(Audience::Loopback, caller, WhyHandler::new(config, why)),
            )
        });
    }
    if let Some(address) = config.metrics {
        let allowlist = config.metrics_from.clone();
        control.listen(|caller| {
            listen(
                address,
                allowlist,
                Server::new(Audience::Network, caller, WhyHandler::new(config, why)),
            )
        });
    }
}

async fn listen(address: SocketAddr, allowlist: Vec<Prefix>, server: Arc<Server>) {
    let mut warned = false;
    let start = Instant::now();
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                listen_errors().remove(&address);
                tracing::info!(%address, "serving metrics and probes");
                return serve(listener, &allowlist, server).await;
            }
            Err(error) => {
                listen_errors().insert(address, error.to_string());
                if !warned && start.elapsed() >= BIND_GRACE {
                    warned = true;
                    tracing::warn!(%address, %error, "cannot listen for metrics and probes (--http, --metrics); retrying");
                }
            }
        }
        sleep(BIND_INTERVAL).await;
    }
}

async fn serve(listener: TcpListener, allowlist: &[Prefix], server: Arc<Server>) {
    let mut connections = VecDeque::<JoinHandle<()>>::new();
    let mut next_log_at = Instant::now();
    loop {
        match listener.accept().await {
            // Close the connection without a response, before it can evict another.
            Ok((_, client)) if !is_allowed(client.ip(), allowlist) => {
                if Instant::now() >= next_log_at {
                    next_log_at = Instant::now() + LOG_INTERVAL;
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
                connections.push_back(tokio::spawn(Arc::clone(&server).serve_client(stream)));
                // Serve this connection before newer ones evict it.
                yield_now().await;
            }
            Err(error) => {
                // `accept` failed, for example for lack of file descriptors. Back off and retry.
                tracing::warn!(%error, "HTTP port cannot accept a connection");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// State shared by all connections on one HTTP port.
struct Server {
    audience: Audience,
    /// Sends commands to the agent's main loop.
    caller: Caller,
    response_permits: Arc<Semaphore>,
    /// Ensures that only one `/neighbors` response is built at a time, since they are large.
    neighbours_lock: Semaphore,
    why: WhyHandler,
}

impl Server {
    fn new(audience: Audience, caller: Caller, why: WhyHandler) -> Arc<Self> {
        Arc::new(Self {
            audience,
            caller,
            response_permits: Arc::new(Semaphore::new(MAX_RESPONSES)),
            neighbours_lock: Semaphore::new(1),
            why,
        })
    }

    async fn node_name(&self) -> Option<header::HeaderValue> {
        let answer = self.caller.call(Command::NodeName).await.ok()?;
        answer.get("node")?.as_str()?.parse().ok()
    }

    async fn serve_client(self: Arc<Self>, stream: TcpStream) {
        // Holds this request's `response_permits` permit until the response has been sent.
        let held_permit = OnceLock::new();
        let is_why = AtomicBool::new(false);
        let service = service_fn(|request: Request<Incoming>| {
            let server = &self;
            let held_permit = &held_permit;
            let is_why = &is_why;
            async move {
                let path = request.uri().path();
                let is_local = server.audience == Audience::Loopback;
                is_why.store(is_local && path == "/why", Ordering::Relaxed);
                // `/why` has its own queue and a small response, so it doesn't need a permit.
                if !["/healthz", "/readyz", "/why"].contains(&path) {
                    let permit = Arc::clone(&server.response_permits).acquire_owned().await;
                    // Keep-alive is off, so this is the only request and the cell is still empty.
                    let _ = held_permit.set(permit);
                }
                let _lock = match path {
                    "/neighbors" => Some(server.neighbours_lock.acquire().await),
                    _ => None,
                };

                let reply = route(&request, server).await;
                let is_json = reply.media_type == JSON;
                let mut response = response(reply);
                if is_json && let Some(name) = server.node_name().await {
                    response.headers_mut().insert(NODE_HEADER, name);
                }
                Ok::<_, Infallible>(response)
            }
        });

        let request_timeout = match self.audience {
            Audience::Loopback => LOCAL_REQUEST_TIMEOUT,
            Audience::Network => REQUEST_TIMEOUT,
        };
        let connection = http1::Builder::new()
            .keep_alive(false)
            .max_buf_size(MAX_REQUEST_BYTES)
            .timer(TokioTimer::new())
            .header_read_timeout(request_timeout)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let mut result = timeout(TIMEOUT, &mut connection).await;
        let has_timed_out = result.is_err();
        if has_timed_out && is_why.load(Ordering::Relaxed) {
            result = timeout(why::TIMEOUT, &mut connection).await;
        }
        if let Ok(Err(error)) = result {
            tracing::debug!(%error, "HTTP client disconnected before the response was sent");
        }
    }
}

/// Returns `true` if `client` is within one of the `allowlist` prefixes. An empty list allows all
/// clients.
fn is_allowed(client: IpAddr, allowlist: &[Prefix]) -> bool {
    // IPv4 clients appear as IPv4-mapped addresses on an IPv6 socket.
    let client = client.to_canonical();
    allowlist.is_empty() || allowlist.iter().any(|network| network.contains(client))
}

fn response(reply: Reply) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(reply.body)));
    *response.status_mut() = reply.status;
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        header::HeaderValue::from_static(reply.media_type),
    );
    let policy = header::HeaderValue::from_static(CONTENT_POLICY);
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

async fn route<B>(request: &Request<B>, server: &Server) -> Reply {
    let audience = server.audience;
    let caller = &server.caller;
    let query = request.uri().query();
    let is_public = audience == Audience::Network;
    if !is_public && !is_local_host_header(request.headers().get(header::HOST)) {
        return Reply::plain(StatusCode::FORBIDDEN, "use an IP address or localhost");
    }
    if request.method() != Method::GET {
        return Reply::plain(StatusCode::METHOD_NOT_ALLOWED, "only GET is allowed");
    }
    let path = request.uri().path();
    if is_public && path != "/metrics" {
        return Reply::plain(StatusCode::NOT_FOUND, "try /metrics");
    }

    let command = match path {
        "/" => return Reply::ok("text/html; charset=utf-8", PAGE.to_owned()),
        "/metrics" => Command::Metrics,
        "/healthz" => {
            return if caller.is_alive().await {
                Reply::plain(StatusCode::OK, "ok")
            } else {
                Reply::plain(StatusCode::SERVICE_UNAVAILABLE, "the agent is busy")
            };
        }
        "/readyz" | "/status" => Command::Status,
        "/neighbors" => Command::Neighbours,
        "/incidents" => Command::Incidents,
        "/rates" => Command::Rates,
        "/why" => return why_reply(server, query).await,
        _ => {
            return Reply::plain(
                StatusCode::NOT_FOUND,
                "try /, /metrics, /healthz, /readyz, /status, /neighbors, /incidents, /rates or /why",
            );
        }
    };

    let value = match caller.call(command).await {
        Ok(value) => value,
        Err(error) => {
            return Reply::plain(
                StatusCode::SERVICE_UNAVAILABLE,
                &format_error_chain(&*error),
            );
        }
    };
    match (path, value) {
        ("/metrics", Value::String(text)) => Reply::ok(OPENMETRICS, text),
        ("/readyz", status) => {
            match AgentStatus::deserialize(status).map(|status| status.not_ready_reason()) {
                Ok(None) => Reply::plain(StatusCode::OK, "ok"),
                Ok(Some(reason)) => Reply::plain(StatusCode::SERVICE_UNAVAILABLE, &reason),
                Err(error) => Reply::plain(
                    StatusCode::SERVICE_UNAVAILABLE,
                    &format!("the status cannot be read: {error}"),
                ),
            }
        }
        ("/neighbors", Value::Array(mut neighbours))
            if let Some(only) = parameter(query, "only") =>
        {
            neighbours.retain(|neighbour| has_address_or_mac(neighbour, &only));
            Reply::ok(JSON, Value::Array(neighbours).to_string())
        }
        (_, value) => Reply::ok(JSON, value.to_string()),
    }
}

/// Runs the diagnosis for `/why` and adds the node name to its report.
async fn why_reply(server: &Server, query: Option<&str>) -> Reply {
    let report = match server.why.answer(query).await {
        Ok(report) => report,
        Err(error) => {
            return Reply::plain(
                StatusCode::UNPROCESSABLE_ENTITY,
                &format_error_chain(&*error),
            );
        }
    };
    let name_response = server
        .caller
        .call(Command::NodeName)
        .await
        .unwrap_or_default();
    let node = name_response
        .get("node")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let named_report = with_node_field(report, "node", node);
    Reply::ok(JSON, named_report.to_string())
}

/// Returns `true` if `wanted` matches the neighbour's IP, the MAC in the source's binding, or any
/// MAC that has claimed the IP.
fn has_address_or_mac(neighbour: &Value, wanted: &str) -> bool {
    neighbour
        .get("claims")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .map(|claim| claim.get("mac"))
        .chain([neighbour.get("address"), neighbour.get("source")])
        .any(|value| value.and_then(Value::as_str) == Some(wanted))
}

/// Whether the `Host` header is absent, an IP address or `localhost`. This prevents DNS rebinding:
/// a web page whose name resolves to 127.0.0.1 could otherwise read the responses in a local
/// browser.
fn is_local_host_header(host: Option<&header::HeaderValue>) -> bool {
    let Some(host) = host else {
        return true;
    };
    let Ok(host) = host.to_str() else {
        return false;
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
    fn host_header_must_be_ip_or_localhost() {
        let accepts = |host: &'static str| {
            is_local_host_header(Some(&header::HeaderValue::from_static(host)))
        };
        for host in [
            "127.0.0.1:9477",
            "127.0.0.1",
            "localhost:80",
            "[::1]:9477",
            "[::1]",
        ] {
            assert!(accepts(host), "{host}");
        }
        for host in ["evil.example", "evil.example:9477", ""] {
            assert!(!accepts(host), "{host}");
        }
        assert!(is_local_host_header(None));
    }

    #[test]
    fn allowlist_filters_clients_unless_empty() {
        let networks: Vec<Prefix> = ["10.0.0.0/8", "fd00::7"]
            .map(|prefix| prefix.parse().unwrap())
            .into();
        let accepts = |client: &str, allowlist| is_allowed(client.parse().unwrap(), allowlist);
        for client in ["10.1.2.3", "::ffff:10.1.2.3", "fd00::7"] {
            assert!(accepts(client, &networks), "{client}");
        }
        for client in ["11.0.0.1", "::ffff:11.0.0.1", "fd00::8", "127.0.0.1"] {
            assert!(!accepts(client, &networks), "{client}");
            assert!(accepts(client, &[]), "{client}");
        }
    }
}
