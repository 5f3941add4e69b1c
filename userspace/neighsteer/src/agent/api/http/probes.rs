//! Serves health probes while the agent is waiting to acquire the node lock.

use std::{convert::Infallible, future::pending, net::SocketAddr};

use hyper::{Request, StatusCode, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use super::{BIND_INTERVAL, MAX_REQUEST_BYTES, REQUEST_TIMEOUT, Reply, response};

/// Responds to `/healthz` and `/readyz` with 200 while waiting for the node lock. Does nothing if
/// the first attempt to bind `address` fails.
///
/// Without this, a new pod configured with a different port from the running agent would never
/// become ready, so Kubernetes would never delete the old pod.
pub(crate) async fn serve_if_port_is_free(address: Option<SocketAddr>) -> Infallible {
    let Some(address) = address else {
        return pending().await;
    };
    let Ok(listener) = TcpListener::bind(address).await else {
        return pending().await;
    };
    let service = service_fn(|request: Request<Incoming>| {
        let status = match request.uri().path() {
            "/healthz" | "/readyz" => StatusCode::OK,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        let reply = Reply::plain(status, "waiting for the running agent to exit");
        async move { Ok::<_, Infallible>(response(reply)) }
    });
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(BIND_INTERVAL).await;
            continue;
        };
        let connection = http1::Builder::new()
            .keep_alive(false)
            .max_buf_size(MAX_REQUEST_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        // Errors can be ignored because failed probes are retried.
        drop(timeout(REQUEST_TIMEOUT, connection).await);
    }
}
