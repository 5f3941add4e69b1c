//! Establishes connections to the API server. Opens a TCP stream, tunnels through a proxy if one is
//! configured, and then performs the TLS handshake.

use std::{
    future::{Ready, ready},
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::{
    client::legacy::connect::{
        Connected, Connection, HttpConnector,
        proxy::{SocksV5, Tunnel},
    },
    rt::TokioIo,
};
use tokio::time::timeout;
use tower::Service as _;

use crate::{
    proxy::{Login, Proxy},
    tls::{Tls, TlsRefusal},
    warning::Warn,
};

/// How long a connection is idle before its first TCP keepalive.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The time between two TCP keepalives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of unanswered TCP keepalives after which a connection is dropped.
const KEEPALIVE_RETRIES: u32 = 3;
/// How long a proxy may take to connect before the user is told of it.
const SLOW_PROXY: Duration = Duration::from_secs(3);

trait Io: Read + Write + Send + Unpin {}

impl<T: Read + Write + Send + Unpin> Io for T {}

/// Opens each new connection for the HTTP client.
pub(crate) struct Connector {
    pub(crate) proxy: Option<Proxy>,
    /// The TLS settings; `None` if neither the server nor the proxy has TLS.
    pub(crate) tls: Option<Tls>,
    pub(crate) timeout: Option<Duration>,
    /// A hint appended to connection errors that explains how to enable or bypass the proxy. Empty
    /// if the environment does not configure one.
    pub(crate) proxy_hint: &'static str,
    pub(crate) warn: Warn,
}

/// An open connection, which may be tunnelled, encrypted or both.
pub(crate) struct Stream {
    io: Box<dyn Io>,
    /// Whether the requests go to an HTTP proxy without a tunnel, and so must have absolute URLs.
    needs_absolute_urls: bool,
}

impl Stream {
    fn new(io: impl Io + 'static) -> Self {
        Self {
            io: Box::new(io),
            needs_absolute_urls: false,
        }
    }
}

type ConnectFuture = Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>;

impl Connector {
    pub(crate) fn connect(self: Arc<Self>, server: Uri) -> ConnectFuture {
        Box::pin(async move {
            let limit = self.timeout.unwrap_or(Duration::MAX);
            match &self.proxy {
                Some(proxy) => timeout(limit, self.connect_via_proxy(proxy, &server)).await?,
                None => timeout(limit, self.connect_directly(&server)).await?,
            }
        })
    }

    async fn connect_directly(&self, server: &Uri) -> io::Result<Stream> {
        let io = connect_tcp(server.clone())
            .await
            .map_err(|error| match self.proxy_hint {
                "" => error,
                _ => self.connection_error("the connection", &error),
            })?;
        self.start_tls_if_https(io, server).await
    }

    async fn connect_via_proxy(&self, proxy: &Proxy, server: &Uri) -> io::Result<Stream> {
        let mut opening = pin!(self.open_proxy_stream(proxy, server.clone()));
        // The caller's deadline can end the attempt with an error that does not name the proxy.
        let result = match timeout(SLOW_PROXY, &mut opening).await {
            Ok(result) => result,
            Err(_) => {
                (self.warn)(
                    "the proxy is slow or does not answer: to connect directly, add the API \
                     server to NO_PROXY, or remove proxy-url from the kubeconfig",
                );
                opening.await
            }
        };
        let io = result
            .map_err(|error| self.connection_error(&format!("the proxy {}", proxy.url), &error))?;
        self.start_tls_if_https(io, server).await
    }

    /// Builds an error from the root cause and the proxy hint. hyper's outer errors add nothing
    /// useful.
    fn connection_error(&self, what: &str, error: &(dyn std::error::Error + 'static)) -> io::Error {
        let causes = std::iter::successors(Some(error), |&error| error.source());
        let cause = match TlsRefusal::from_error(error) {
            Some(refusal) => refusal.to_string(),
            None => causes.last().unwrap_or(error).to_string(),
        };
        io::Error::other(format!("{what} failed: {cause}{}", self.proxy_hint))
    }

    async fn open_proxy_stream(&self, proxy: &Proxy, server: Uri) -> io::Result<Stream> {
        let io = connect_tcp(proxy.url.clone()).await?;
        // Like kubectl, use the cluster's TLS settings to verify the proxy too.
        let io = self.start_tls_if_https(io, &proxy.url).await?;
        if proxy.forwards_without_tunnel(&server) {
            return Ok(Stream {
                needs_absolute_urls: true,
                ..io
            });
        }
        let connected = ExistingConnection(Some(io));
        if proxy.is_socks() {
            let mut socks = SocksV5::new(proxy.url.clone(), connected);
            if let Some(Login { user, password }) = proxy.login.clone() {
                socks = socks.with_auth(user, password);
            }
            return socks
                .call(with_explicit_http_port(server))
                .await
                .map_err(io::Error::other);
        }
        let mut tunnel = Tunnel::new(proxy.url.clone(), connected);
        if let Some(authorization) = proxy.authorization() {
            tunnel = tunnel.with_auth(authorization);
        }
        tunnel.call(server).await.map_err(io::Error::other)
    }

    async fn start_tls_if_https(&self, io: Stream, peer: &Uri) -> io::Result<Stream> {
        if peer.scheme_str() != Some("https") {
            return Ok(io);
        }
        let tls = self.tls.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let stream = tls.connector.connect(tls.name(peer)?, TokioIo::new(io));
        Ok(Stream::new(TokioIo::new(stream.await?)))
    }
}

async fn connect_tcp(peer: Uri) -> io::Result<Stream> {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    // Watches can be idle for a long time, so rely on TCP keepalives to detect a dead server.
    connector.set_keepalive(Some(KEEPALIVE));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_retries(Some(KEEPALIVE_RETRIES));
    let stream = connector.call(peer).await.map_err(io::Error::other)?;
    Ok(Stream::new(stream))
}

/// Makes port 80 explicit in `http` URLs, because hyper's SOCKS client defaults to 443 for every
/// scheme.
fn with_explicit_http_port(server: Uri) -> Uri {
    if server.port().is_some() || server.scheme_str() == Some("https") {
        return server;
    }
    let host = server.host().unwrap_or_default();
    format!("http://{host}:80").parse().unwrap_or(server)
}

/// A connector that hands an open connection to hyper's SOCKS or CONNECT client.
struct ExistingConnection(Option<Stream>);

impl tower::Service<Uri> for ExistingConnection {
    type Response = Stream;
    type Error = io::Error;
    type Future = Ready<io::Result<Stream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(self.0.take().ok_or(io::ErrorKind::NotConnected.into()))
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.needs_absolute_urls)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
