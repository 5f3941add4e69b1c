//! The probes of an agent that waits for the node's lock.

use std::{convert::Infallible, future::pending, net::SocketAddr};

use hyper::{Request, StatusCode, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use super::{BIND_INTERVAL, MAX_REQUEST_BYTES, REQUEST_TIMEOUT, response};

/// While this agent waits for the node's lock, answers `/healthz` and `/readyz` with 200. Serves nothing if the first
/// attempt to bind `address` fails.
///
/// Without this, a new pod with another port than the running agent's would never become ready, and Kubernetes would
/// never delete the old pod.
pub(crate) async fn answer_if_free(address: Option<SocketAddr>) -> Infallible {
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
        let text = "waiting for the running agent to end\n".to_owned();
        async move { Ok::<_, Infallible>(response((status, "text/plain; charset=utf-8", text))) }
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
        // A probe that gets no answer is repeated.
        drop(timeout(REQUEST_TIMEOUT, connection).await);
    }
}
