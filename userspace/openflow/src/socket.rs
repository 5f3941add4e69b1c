//! A portability shim for Unix sockets. The kubectl plugin links this crate on Windows, where tokio
//! doesn't support them, so connecting always fails there.

use std::{io, path::Path};

#[cfg(unix)]
pub(crate) type Stream = tokio::net::UnixStream;
#[cfg(not(unix))]
pub(crate) type Stream = tokio::net::TcpStream;

#[cfg(unix)]
pub(crate) async fn connect(path: &Path) -> io::Result<Stream> {
    Stream::connect(path).await
}

#[cfg(not(unix))]
pub(crate) async fn connect(_: &Path) -> io::Result<Stream> {
    Err(io::ErrorKind::Unsupported.into())
}
